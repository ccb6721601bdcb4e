/** Limits the lengths of the lists in a node's state. Writers and readers share these limits. */

/** A node's state reports for at most this many peers how the workloads that it placed there ran. */
export const MAX_WORK_OUTCOMES = 512;
/** Readers reject a node's state that has more link reports than this, or more reputation scores of former peers. */
export const MAX_LINKS = 512;
/** About five times the number of tests that a node takes part in during a week. */
export const MAX_BANDWIDTH_TESTS = 256;
