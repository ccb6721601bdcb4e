/**
 * The help of `hypercore` shows the few commands and flags that most people need, and everything only on request. If
 * this package is a plug-in of another oclif CLI, that CLI's help is used instead.
 */
import type { Command, Interfaces } from "@oclif/core";
import { Config } from "@oclif/core/config";
import { Help, standardizeIDFromArgv } from "@oclif/core/help";
import { isHelpFlag } from "./flags/go-style.js";

/** Maps each heading to its commands, which are in the order in which a user needs them. */
type Groups = Readonly<Record<string, readonly string[]>>;

const MAIN_GROUPS: Groups = {
  "SET UP IBRL": ["install", "uninstall", "dev", "sidecar"],
  "PLACE JOBS": ["policy put", "policy render", "cluster explain"],
  "WATCH THE NETWORK": ["ui", "cluster metrics", "cluster links", "cluster top", "doctor"],
};
const inCluster = (...names: string[]) => names.map((name) => `cluster ${name}`);
const CLUSTER_GROUPS: Groups = {
  "PLACE JOBS": inCluster("explain", "why-not", "pause", "resume", "leader", "route"),
  "WATCH THE NETWORK": inCluster("metrics", "links", "top", "faults", "report", "usage", "retire", "prune"),
  "SPAWNED WORKLOADS": inCluster("spawn", "run", "list", "logs", "stop"),
};
const MAIN_TOPICS = ["cluster", "policy", "trust", "silence", "proof"];
/** Any of these words asks for the full help. The last two are the flags of oclif's `help` command. */
const FULL_HELP_WORDS = new Set(["all", "--all", "--nested-commands", "-n"]);

/** A command can list the flags that most people need in `static mainFlags`. */
type CommandWithMainFlags = Command.Loadable & { mainFlags?: readonly string[] };

/** Rejects as oclif does if there is no such command. */
export async function showHelp(argv: readonly string[], options: Interfaces.LoadOptions): Promise<void> {
  const config = await Config.load(options);
  const words = (argv[0] === "help" ? argv.slice(1) : argv).filter((word) => !isHelpFlag(word));
  const asked = words.filter((word) => !FULL_HELP_WORDS.has(word));
  const [id] = standardizeIDFromArgv([...asked], config);
  const isUnknown =
    id !== undefined &&
    !id.startsWith("-") &&
    config.findCommand(id) === undefined &&
    config.findTopic(id) === undefined;
  if (isUnknown) await config.runHook("command_not_found", { id });
  await new ProgramHelp(config, { all: asked.length < words.length }).showHelp(asked);
}

class ProgramHelp extends Help {
  protected override async showRootHelp(): Promise<void> {
    if (this.opts.all === true) return super.showRootHelp();
    const { bin, pjson } = this.config;
    const topics = MAIN_TOPICS.map((name) => this.config.findTopic(name, { must: true }));
    this.log(
      [
        this.wrap(pjson.description ?? ""),
        this.section("USAGE", `$ ${bin} COMMAND`),
        ...this.#groupSections(MAIN_GROUPS),
        this.section("MORE COMMANDS", this.#list(topics.map(({ name, description }) => [name, description]))),
        this.wrap(
          `To read about a command or a topic, run \`${bin} COMMAND --help\`. To list all commands, run \`${bin} help all\`.`,
        ),
      ].join("\n\n"),
    );
  }

  protected override async showTopicHelp(topic: Interfaces.Topic): Promise<void> {
    if (topic.name !== "cluster") return super.showTopicHelp(topic);
    this.log(this.formatTopic(topic));
    this.log(this.#groupSections(CLUSTER_GROUPS).join("\n\n"));
  }

  /** Pads all names to one width, so that the summaries of all groups line up. */
  #groupSections(groups: Groups): string[] {
    const width = Math.max(...Object.values(groups).flatMap((names) => names.map(({ length }) => length)));
    const summaryOf = (name: string) => this.summary(this.config.findCommand(name.replace(" ", ":"), { must: true }));
    return Object.entries(groups).map(([heading, names]) =>
      this.section(heading, this.#list(names.map((name) => [name.padEnd(width), summaryOf(name)]))),
    );
  }

  #list(rows: [string, string | undefined][]): string {
    return this.renderList(rows, { indentation: 2, spacer: "\n" });
  }

  override async showCommandHelp(command: CommandWithMainFlags): Promise<void> {
    const { mainFlags, flags } = command;
    if (this.opts.all === true || mainFlags === undefined) return super.showCommandHelp(command);
    const id = command.id.replaceAll(":", " ");
    const main = Object.entries(flags).filter(([name]) => mainFlags.includes(name));
    const ungrouped = main.map(([name, flag]) => [name, { ...flag, helpGroup: undefined }]);
    await super.showCommandHelp({ ...command, flags: Object.fromEntries(ungrouped) });
    const all = `${this.config.bin} ${id} --help all`;
    this.log(
      this.wrap(
        `These are the settings that most people need. To see all ${Object.keys(flags).length}, run \`${all}\`.`,
      ),
    );
  }
}
