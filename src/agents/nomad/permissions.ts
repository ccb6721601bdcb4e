/** Tests what a token may do. Nomad has no call that reports this, so each test is a request that changes nothing. */
import { undefinedOnError } from "../agent-error.js";
import { jobPath, jobWrite, type NomadCallOptions, NomadError, nodePath, type SendNomadCall } from "./call.js";
import { planSender } from "./plan.js";

const TEST_JOB_ID = "ibrl-may-submit";
const NO_NODE_ID = "00000000-0000-0000-0000-000000000000";

const testJob = (Driver: string) => ({
  ID: TEST_JOB_ID,
  Name: TEST_JOB_ID,
  Type: "batch",
  Datacenters: ["*"],
  TaskGroups: [{ Name: "none", Count: 1, Tasks: [{ Name: "none", Driver, Config: { command: "true" } }] }],
});
const ignoreBody = () => true;

/** A test rejects with the code `permission` if the token is refused. Any other NomadError leaves that open. */
export function permissionTests(send: SendNomadCall) {
  return {
    plan: (drivers: readonly string[], options: NomadCallOptions) =>
      withAllowedDriver(drivers, (Job) =>
        planSender(send)(jobWrite("plan", `${jobPath(TEST_JOB_ID)}/plan`, { Job }), ignoreBody, options),
      ),
    /**
     * Since 1.11.2, Nomad plans jobs for tokens that may not submit them. So the test job is submitted with a modify
     * index that cannot match: Nomad checks the permission first, and then refuses the job as a conflict.
     */
    submit: (drivers: readonly string[], options: NomadCallOptions) =>
      withAllowedDriver(drivers, (Job) => {
        const body = { Job, EnforceIndex: true, JobModifyIndex: Number.MAX_SAFE_INTEGER };
        return undefinedOnError("conflict", send(jobWrite("register", "/v1/jobs", body), ignoreBody, options));
      }),
    /** Nomad checks the permission first, and then fails to find the node. */
    writeNodes: (options: NomadCallOptions) => {
      const call = { operation: "eligibility", needs: "node:write", method: "POST" } as const;
      const body = { NodeID: NO_NODE_ID, Eligibility: "eligible" };
      const sent = send({ ...call, path: `${nodePath(NO_NODE_ID)}/eligibility`, body }, ignoreBody, options);
      return undefinedOnError("server", sent);
    },
  };
}

/**
 * Before the permission, Nomad checks that the namespace allows the job's driver. So each of `drivers` is tried, and
 * then raw_exec. Rejects with `rejected` if the namespace allows none.
 */
async function withAllowedDriver(drivers: readonly string[], use: (job: object) => Promise<unknown>): Promise<true> {
  const tried = [...new Set([...drivers, "raw_exec"])];
  for (const driver of tried) {
    try {
      await use(testJob(driver));
      return true;
    } catch (error) {
      if (!(error instanceof NomadError && /driver.* not allowed in namespace/.test(error.message))) throw error;
    }
  }
  throw new NomadError(
    "rejected",
    "register",
    `cannot check the token, because the namespace allows none of the drivers ${tried.join(", ")}. ` +
      "Add one that it allows to the sidecar's --job-drivers.",
  );
}
