// Jest's global set-up for the unit tests.
export { buildForTests as default } from "../build.mjs";
