/**
 * All commands by ID. oclif cannot search a bundle for command files, so package.json points it to this list (the
 * `explicit` discovery strategy). Every command loads the whole list, so a command imports heavy modules in `run`.
 */
import type { Command } from "@oclif/core";
import { commands as helpCommands } from "@oclif/plugin-help";
// The autocomplete plug-in does not export its commands, so they are imported by path.
import AutocompleteCreate from "../../node_modules/@oclif/plugin-autocomplete/lib/commands/autocomplete/create.js";
import Autocomplete from "../../node_modules/@oclif/plugin-autocomplete/lib/commands/autocomplete/index.js";
import AutocompleteScript from "../../node_modules/@oclif/plugin-autocomplete/lib/commands/autocomplete/script.js";
import AclRender from "./acl/render.js";
import BeaconServe from "./beacon/serve.js";
import ClusterExplain from "./cluster/explain.js";
import ClusterFaults from "./cluster/faults.js";
import ClusterLeader from "./cluster/leader.js";
import ClusterLinks from "./cluster/links.js";
import ClusterList from "./cluster/list.js";
import ClusterLogs from "./cluster/logs.js";
import ClusterMetrics from "./cluster/metrics.js";
import ClusterPause from "./cluster/pause.js";
import ClusterPrune from "./cluster/prune.js";
import ClusterReport from "./cluster/report.js";
import ClusterResume from "./cluster/resume.js";
import ClusterRetire from "./cluster/retire.js";
import ClusterRoute from "./cluster/route.js";
import ClusterRun from "./cluster/run.js";
import ClusterSpawn from "./cluster/spawn.js";
import ClusterStop from "./cluster/stop.js";
import ClusterTop from "./cluster/top.js";
import ClusterUsage from "./cluster/usage.js";
import ClusterWhyNot from "./cluster/why-not.js";
import Controller from "./controller.js";
import Dev from "./dev.js";
import Doctor from "./doctor.js";
import IdentityAdopt from "./identity/adopt.js";
import IdentityExport from "./identity/export.js";
import IdentityRotate from "./identity/rotate.js";
import IdentityShow from "./identity/show.js";
import Install from "./install.js";
import NotifyTest from "./notify/test.js";
import PolicyCheck from "./policy/check.js";
import PolicyGet from "./policy/get.js";
import PolicyList from "./policy/list.js";
import PolicyPut from "./policy/put.js";
import PolicyRank from "./policy/rank.js";
import PolicyRemove from "./policy/remove.js";
import PolicyRender from "./policy/render.js";
import PolicyReplay from "./policy/replay.js";
import Probe from "./probe.js";
import ProofExport from "./proof/export.js";
import ProofExtract from "./proof/extract.js";
import ProofList from "./proof/list.js";
import ProofMerge from "./proof/merge.js";
import ProofVerify from "./proof/verify.js";
import Sidecar from "./sidecar.js";
import SilenceAdd from "./silence/add.js";
import SilenceList from "./silence/list.js";
import SilenceRemove from "./silence/remove.js";
import TrustAllow from "./trust/allow.js";
import TrustAttest from "./trust/attest.js";
import TrustEvidence from "./trust/evidence.js";
import TrustExport from "./trust/export.js";
import TrustList from "./trust/list.js";
import TrustPin from "./trust/pin.js";
import TrustRecompute from "./trust/recompute.js";
import TrustShow from "./trust/show.js";
import TrustUnpin from "./trust/unpin.js";
import Ui from "./ui.js";
import Uninstall from "./uninstall.js";
import VolumeCreate from "./volume/create.js";

export const COMMANDS: Record<string, Command.Class> = {
  ...helpCommands,
  autocomplete: Autocomplete,
  "autocomplete:create": AutocompleteCreate,
  "autocomplete:script": AutocompleteScript,
  "acl:render": AclRender,
  "beacon:serve": BeaconServe,
  "cluster:explain": ClusterExplain,
  "cluster:faults": ClusterFaults,
  "cluster:leader": ClusterLeader,
  "cluster:links": ClusterLinks,
  "cluster:list": ClusterList,
  "cluster:logs": ClusterLogs,
  "cluster:metrics": ClusterMetrics,
  "cluster:pause": ClusterPause,
  "cluster:prune": ClusterPrune,
  "cluster:report": ClusterReport,
  "cluster:resume": ClusterResume,
  "cluster:retire": ClusterRetire,
  "cluster:route": ClusterRoute,
  "cluster:run": ClusterRun,
  "cluster:spawn": ClusterSpawn,
  "cluster:stop": ClusterStop,
  "cluster:top": ClusterTop,
  "cluster:usage": ClusterUsage,
  "cluster:why-not": ClusterWhyNot,
  controller: Controller,
  dev: Dev,
  doctor: Doctor,
  "identity:adopt": IdentityAdopt,
  "identity:export": IdentityExport,
  "identity:rotate": IdentityRotate,
  "identity:show": IdentityShow,
  install: Install,
  "notify:test": NotifyTest,
  "policy:check": PolicyCheck,
  "policy:get": PolicyGet,
  "policy:list": PolicyList,
  "policy:put": PolicyPut,
  "policy:rank": PolicyRank,
  "policy:remove": PolicyRemove,
  "policy:render": PolicyRender,
  "policy:replay": PolicyReplay,
  probe: Probe,
  "proof:export": ProofExport,
  "proof:extract": ProofExtract,
  "proof:list": ProofList,
  "proof:merge": ProofMerge,
  "proof:verify": ProofVerify,
  sidecar: Sidecar,
  "silence:add": SilenceAdd,
  "silence:list": SilenceList,
  "silence:remove": SilenceRemove,
  "trust:allow": TrustAllow,
  "trust:attest": TrustAttest,
  "trust:evidence": TrustEvidence,
  "trust:export": TrustExport,
  "trust:list": TrustList,
  "trust:pin": TrustPin,
  "trust:recompute": TrustRecompute,
  "trust:show": TrustShow,
  "trust:unpin": TrustUnpin,
  ui: Ui,
  uninstall: Uninstall,
  "volume:create": VolumeCreate,
};
