/** Words how a plan differs from the existing install. Of a file's content, it shows only which certificates change. */
import { X509Certificate } from "node:crypto";
import { certificatesIn } from "../../../base/node/pem.js";
import { installedFiles } from "../plan/installed.js";
import { TOKEN_ROLES } from "../names.js";
import { selectClients } from "../plan/clients.js";
import type { Plan } from "../plan/plan.js";
import { FILE_ITEMS, nameOf, secretPath, settingOfFile, type Settings } from "../plan/settings.js";
import type { Choices } from "../record.js";
import { someNames } from "../../../base/text/figure-text.js";

export function changeLines(plan: Plan): string[] {
  const before = plan.survey.record?.choices;
  if (before === undefined) return [];
  return [
    ...settingChanges(before.settings, plan.choices.settings),
    ...memoryChanges(before.sidecarMemoryMb, plan.choices.sidecarMemoryMb),
    ...fileChanges(plan),
    ...tokenChanges(plan),
    ...scopeChanges(plan, before),
  ];
}

export function settingText(variable: string, value: string): string {
  if (isFile(variable, value)) return "(a file)";
  return variable === "IBRL_OPERATOR_KEYS" ? value.replace(/(\w{8})\w{56}/g, "$1…") : value;
}

function isFile(variable: string, value: string | undefined): boolean {
  const file = FILE_ITEMS[variable];
  return file !== undefined && value === secretPath(file);
}

function* settingChanges(before: Settings, after: Settings): Generator<string> {
  for (const variable of Object.keys({ ...before, ...after })) {
    const values = [before[variable], after[variable]];
    if (values[0] === values[1] || values.every((value) => value === undefined || isFile(variable, value))) continue;
    const [from, to] = values.map((value) => (value === undefined ? "the default" : settingText(variable, value)));
    yield `${nameOf(variable)} changes from ${from} to ${to}.`;
  }
}

function* memoryChanges(fromMb: number, toMb: number): Generator<string> {
  if (fromMb !== toMb) yield `The sidecars' memory changes from ${fromMb} to ${toMb} MB.`;
}

function* fileChanges({ survey, tasks, choices }: Plan): Generator<string> {
  const before = installedFiles(survey);
  const after = new Map([...tasks.sidecar.files, ...tasks.controller.files]);
  for (const file of Object.values(FILE_ITEMS)) {
    const [old, current] = [before.get(file), after.get(file)];
    if (old === current) continue;
    const verb = old === undefined ? "added" : current === undefined ? "removed" : "replaced";
    const isAutomatic = file === "consul_ca" && current !== undefined && !("CONSUL_CACERT" in choices.settings);
    const sentences = [
      `The file ${settingOfFile(file)} is ${verb}.`,
      isAutomatic &&
        "The new file contains the CA certificates from this workstation's CONSUL_CACERT and from auto_encrypt. " +
          "To use others, add --client-consul-ca.",
      certificatesOnlyIn(current, old, "Added"),
      certificatesOnlyIn(old, current, "Removed"),
    ];
    yield sentences.filter(Boolean).join(" ");
  }
}

function certificatesOnlyIn(text: string | undefined, other: string | undefined, label: string): string | false {
  const others = new Set(certificatesIn(other ?? "").map(certificateName));
  const names = certificatesIn(text ?? "")
    .map(certificateName)
    .filter((name) => !others.has(name));
  return names.length > 0 && `${label}: ${someNames(names)}.`;
}

function certificateName(pem: string): string {
  try {
    const { subject, fingerprint256 } = new X509Certificate(pem);
    return `${/^CN=(.*)/m.exec(subject)?.[1] ?? "a certificate"} (SHA-256 ${fingerprint256.slice(0, 11)})`;
  } catch {
    return "an unreadable certificate";
  }
}

function* tokenChanges({ survey, tasks }: Plan): Generator<string> {
  for (const role of TOKEN_ROLES)
    for (const item of tasks[role].tokenItems)
      if (!survey.tokens[role].has(item))
        yield `The ${role}s get a new ${item === "consul_token" ? "Consul" : "Nomad"} token.`;
}

function* scopeChanges({ survey, clients, choices }: Plan, before: Choices): Generator<string> {
  const earlier = selectClients(survey, before).capable;
  const added = clients.capable.filter((client) => !earlier.includes(client));
  const returning = added.filter(({ id }) => before.excluded.includes(id)).map(({ name }) => name);
  const joining = added.filter(({ id }) => !before.excluded.includes(id)).map(({ name }) => name);
  const leaving = earlier.filter((client) => !clients.capable.includes(client)).map(({ name }) => name);
  const dropped = before.followNamespaces.filter((name) => !choices.followNamespaces.includes(name));
  const granted = choices.followNamespaces.filter((name) => !before.followNamespaces.includes(name));
  if (returning.length > 0)
    yield `${someNames(returning)} will get a sidecar again, because --exclude replaces the whole list.`;
  if (joining.length > 0) yield `${someNames(joining)} will now get a sidecar.`;
  if (leaving.length > 0) yield `${someNames(leaving)} will no longer have a sidecar.`;
  if (granted.length > 0) yield `The controllers may now move jobs in ${someNames(granted)}.`;
  if (dropped.length > 0)
    yield `Jobs in ${someNames(dropped)} will no longer be moved, because --follow-namespace replaces the whole list.`;
}
