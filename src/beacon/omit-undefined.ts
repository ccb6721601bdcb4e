/** Unknown is absent: in records, in what is read from them, and in what is shown. */
type Known<T> = { [K in keyof T as undefined extends T[K] ? never : K]: T[K] } & {
  [K in keyof T as undefined extends T[K] ? K : never]?: Exclude<T[K], undefined>;
};

/** A copy without the fields that are undefined. */
export function omitUndefined<T extends object>(all: T): Known<T> {
  const known: Record<string, unknown> = {};
  for (const key in all) if (all[key] !== undefined) known[key] = all[key];
  return known as Known<T>;
}
