/** What main.ts gives to every part of the sidecar. */
import type { Base } from "../../runtime/base.js";
import type { SidecarSettings } from "../../runtime/settings.js";
import type { Agents } from "../agents.js";
import type { Inputs } from "../inputs.js";
import type { Self } from "../self.js";

export interface Shared {
  settings: SidecarSettings;
  inputs: Inputs;
  base: Base;
  agents: Agents;
  self: Self;
}
