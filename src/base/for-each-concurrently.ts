/**
 * Calls `work` for each item, with at most `concurrency` calls in progress. Rejects with the first error. Each error
 * ends one worker, so one bad item holds up no other, and an agent that is down gets only a few calls. p-limit would make all.
 */
export async function forEachConcurrently<T>(
  items: Iterable<T>,
  concurrency: number,
  work: (item: T) => Promise<void>,
): Promise<void> {
  const next = [...items].values(); // All workers share this iterator.
  const workNext = async (): Promise<void> => {
    for (const item of next) await work(item);
  };
  await Promise.all(Array.from({ length: concurrency }, workNext));
}
