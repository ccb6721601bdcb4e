/**
 * Compares the loss of some probes with that of control probes, which are sent in between and differ in one respect.
 * Loss that has another cause, or that comes in bursts, hits both groups alike. Pure.
 */
import {
  EVIDENCE_FOR_DOUBT,
  evidenceOfMoreLoss,
  lossRatioOf,
  LossWindow,
} from "../../../beacon/diagnosis/detect/loss-window.js";

/** This many probes in each group tell a loss of 10 % from none. */
const WINDOW_PROBES = 200;
/** A fault begins at this log-likelihood ratio, and lasts down to EVIDENCE_FOR_DOUBT. */
const EVIDENCE_FOR_FAULT = 10;

export class Comparison {
  readonly tested = new LossWindow(WINDOW_PROBES);
  readonly controls = new LossWindow(WINDOW_PROBES);

  /** True if the tested probes seem to lose more. */
  get isSuspicious(): boolean {
    return evidenceOfMoreLoss(this.tested, this.controls) >= EVIDENCE_FOR_DOUBT;
  }

  /** Returns whether the tested probes lose more. `didBefore` is the previous result. */
  judge(didBefore: boolean): boolean {
    const controlRatio = lossRatioOf(this.controls);
    this.tested.followChange();
    this.controls.followChange();
    // If the controls show a repair first, the tested probes from before it would seem to lose more.
    if (!didBefore && lossRatioOf(this.controls) < controlRatio) this.tested.clear();
    return didBefore ? this.isSuspicious : evidenceOfMoreLoss(this.tested, this.controls) >= EVIDENCE_FOR_FAULT;
  }
}
