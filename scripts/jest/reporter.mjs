// Jest's line for each test file, without its summary.
export { DefaultReporter as default } from "@jest/reporters";
