/** Implements the calls for Nomad's ACL policies, ACL tokens and variables. */
import * as json from "../../../base/json/json-fields.js";
import { undefinedOnError } from "../../agent-error.js";
import type { NomadCall, SendNomadCall } from "../call.js";
import { stringMap } from "../decode.js";

export interface NomadAclPolicy {
  name: string;
  rules: string;
  /** The workload identities of this job, or of its group, get the policy. */
  workload?: { namespace: string; jobId: string; group?: string };
}

const aclCall = (operation: string, path: string): NomadCall => ({
  operation,
  needs: "the type management",
  path: `/v1/acl/${path}`,
});
const variableCall = (operation: string, path: string): NomadCall => ({
  operation: `${operation} variable`,
  needs: `the variable ${path}`,
  path: `/v1/var/${path}`,
});
const DELETION = { method: "DELETE", mayBeEmpty: true } as const;
const ignore = () => {};

export function accessCalls(send: SendNomadCall) {
  return {
    isManagementToken: () =>
      send(aclCall("own token", "token/self"), json.property("Type", json.equals("management")).read),
    namespaces: () => send({ operation: "namespaces", needs: "any namespace", path: "/v1/namespaces" }, names.read),

    policyNames: () => send(aclCall("ACL policies", "policies"), names.read),
    policy: (name: string) => undefinedOnError("not-found", send(aclCall("ACL policy", `policy/${name}`), policy.read)),
    putPolicy: ({ name, rules: Rules, workload }: NomadAclPolicy, Description: string) => {
      const JobACL = workload && { Namespace: workload.namespace, JobID: workload.jobId, Group: workload.group };
      const body = { Name: name, Description, Rules, JobACL };
      return send({ ...aclCall("put ACL policy", `policy/${name}`), method: "POST", body, mayBeEmpty: true }, ignore);
    },
    deletePolicy: (name: string) => send({ ...aclCall("delete ACL policy", `policy/${name}`), ...DELETION }, ignore),

    tokens: () => send(aclCall("ACL tokens", "tokens"), json.arrayOrEmpty(listedToken).read),
    tokenSecret: (accessor: string) => send(aclCall("ACL token", `token/${accessor}`), secret.read),
    /** Returns the secret of a new token that has the policy. */
    createToken: (name: string, policy: string) => {
      const body = { Name: name, Type: "client", Policies: [policy] };
      return send({ ...aclCall("create ACL token", "token"), method: "POST", body }, secret.read);
    },
    deleteToken: (accessor: string) =>
      send({ ...aclCall("delete ACL token", `token/${accessor}`), ...DELETION }, ignore),

    variable: (path: string) => undefinedOnError("not-found", send(variableCall("read", path), variable.read)),
    /** Nomad answers 409 unless the variable's index is `expectedIndex`, which is 0 for a new one. */
    putVariable: (path: string, items: ReadonlyMap<string, string>, expectedIndex: number) => {
      const body = { Path: path, Items: Object.fromEntries(items) };
      const query = { cas: String(expectedIndex) };
      return send({ ...variableCall("write", path), method: "PUT", query, body }, variable.read);
    },
    deleteVariable: (path: string) => send({ ...variableCall("delete", path), ...DELETION }, ignore),
  };
}

const names = json.arrayOrEmpty(json.property("Name", json.text));
const policy = json.object({
  rules: json.at("Rules", json.string),
  isAttached: json.at("JobACL.JobID", json.field(Boolean)),
});
const secret = json.property("SecretID", json.text);
const listedToken = json.object({
  accessor: json.at("AccessorID", json.text),
  name: json.at("Name", json.stringOrEmpty),
  policies: json.at("Policies", json.arrayOrEmpty(json.string)),
});
const variable = json.object({ items: json.at("Items", stringMap), index: json.at("ModifyIndex", json.count) });
