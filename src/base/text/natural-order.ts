/** Splits a name such as `node-12` into its prefix and trailing number. */
const TRAILING_NUMBER = /^(.*?)(\d{1,15})$/;

/** Creating a collator takes a twentieth of a short command's time, so it waits for names that need it. */
let collator: Intl.Collator | undefined;

/** Orders names as a person would, with node-2 before node-10. The order does not depend on the machine's locale. */
export function compareNames(a: string, b: string): number {
  const first = TRAILING_NUMBER.exec(a);
  const second = TRAILING_NUMBER.exec(b);
  if (first !== null && second !== null && first[1] === second[1]) return Number(first[2]) - Number(second[2]);
  collator ??= new Intl.Collator("en", { numeric: true });
  return collator.compare(a, b);
}
