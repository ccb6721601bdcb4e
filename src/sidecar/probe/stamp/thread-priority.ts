import { constants, setPriority } from "node:os";

/**
 * Raises the calling thread's scheduling priority. Returns false without root or CAP_SYS_NICE, and on systems other
 * than Linux, where the call would affect the whole process.
 */
export function raiseThreadPriority(): boolean {
  if (process.platform !== "linux") return false;
  try {
    // On Linux, setpriority(2) takes the ID 0 for the calling thread, not the process.
    setPriority(0, constants.priority.PRIORITY_HIGH);
    return true;
  } catch {
    return false;
  }
}
