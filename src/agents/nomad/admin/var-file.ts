/** Writes the variables of a job in the form of `nomad job run -var-file`. */

/** JSON is valid HCL, except that HCL would evaluate `${` and `%{` in a string. */
export function varFile(variables: object): string {
  return Object.entries(variables)
    .map(([name, value]) => `${name} = ${JSON.stringify(value, null, 2).replace(/([$%])\{/g, "$1$1{")}\n`)
    .join("");
}
