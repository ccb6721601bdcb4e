import { constants, setPriority } from "node:os";

/**
 * Has the system run this thread before busy ones. False if that is not allowed (it takes root or CAP_SYS_NICE), or not
 * Linux, where it would change the whole process.
 */
export function raiseThreadPriority(): boolean {
  if (process.platform !== "linux") return false;
  try {
    // 0 is the calling thread to setpriority(2) on Linux, not the process.
    setPriority(0, constants.priority.PRIORITY_HIGH);
    return true;
  } catch {
    return false;
  }
}
