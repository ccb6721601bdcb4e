/** Builds a user's own Nomad job in the JSON of Nomad's API. */

interface JobParts {
  /** The job runs only on the Nomad client with this name. */
  node?: string;
  /** Fields that are added to the job, its group and its task, or replace theirs. */
  job?: object;
  group?: object;
  task?: object;
}

/** By default, the job is a service with the group `g`, whose task `t` runs the command with raw_exec. */
export function nomadJob(id: string, [command, ...args]: readonly string[], { node, job, group, task }: JobParts = {}) {
  return {
    ID: id,
    Name: id,
    Type: "service",
    Datacenters: ["*"],
    ...(node !== undefined && { Constraints: [{ LTarget: "${node.unique.name}", RTarget: node, Operand: "=" }] }),
    TaskGroups: [
      { Name: "g", Count: 1, Tasks: [{ Name: "t", Driver: "raw_exec", Config: { command, args }, ...task }], ...group },
    ],
    ...job,
  };
}
