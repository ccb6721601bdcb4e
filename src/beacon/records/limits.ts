/** Limits the lengths of the lists in a node's state. Writers and readers share these limits. */

/** A state has at most this many work outcomes. */
export const MAX_WORK_OUTCOMES = 512;
/** Readers reject a state with more link reports, or more observations, than this. */
export const MAX_LINKS = 512;
/** This is about five times the number of tests that a node takes part in during a week. */
export const MAX_BANDWIDTH_TESTS = 256;
