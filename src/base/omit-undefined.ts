/** A copy of T in which each property that can be undefined is optional. */
type WithoutUndefined<T> = { [K in keyof T as undefined extends T[K] ? never : K]: T[K] } & {
  [K in keyof T as undefined extends T[K] ? K : never]?: Exclude<T[K], undefined>;
};

/** Returns a copy without the undefined properties. Records and outputs leave an unknown value out. */
export function omitUndefined<T extends object>(all: T): WithoutUndefined<T> {
  const known: Record<string, unknown> = {};
  for (const key in all) if (all[key] !== undefined) known[key] = all[key];
  return known as WithoutUndefined<T>;
}
