/** Orders names as a person would, with node-2 before node-10. */
export const compareNames = new Intl.Collator("en", { numeric: true }).compare;
