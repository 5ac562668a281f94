/** The pages of `help`: an overview, and one page for each topic and each command. Each fits 24 lines of 80 columns. */

import { alignFields, UNLIMITED_WIDTH, wrap, wrapAfter } from "../output/layout.ts";
import { colours } from "../output/text.ts";
import { type CommandHelp, findCommand, type HelpTopic, type ReplContext, usageOf } from "./command.ts";

const TITLES: Readonly<Record<HelpTopic, string>> = {
  keys: "Read and write keys",
  queues: "Add jobs, and manage their queues",
  jobs: "Inspect and change jobs",
  locks: "Take locks, and see which process holds them",
  topics: "Send messages to the subscribers of a topic",
  actors: "Inspect actors",
  cluster: "Inspect and change the cluster",
  demo: "Cause failures, and see how Raft handles them",
  repl: "Use the REPL",
};

/** The commands of the overview. */
const FIRST_COMMANDS = ["put", "get", "push", "work", "lock", "subscribe", "publish", "status"];
const FIRST_FAILURES = ["kill", "restart", "pause", "isolate", "logs"];

/** The commands that the REPL runs itself. */
const BUILT_IN: readonly CommandHelp[] = [
  {
    name: "help",
    topic: "repl",
    usage: "help [TOPIC | COMMAND]",
    help: "list a topic, or explain a command",
    details: "Tab completes commands, options and names. The arrow keys repeat earlier lines.",
    example: "help put",
  },
  {
    name: "quit",
    aliases: ["exit"],
    topic: "repl",
    usage: "quit",
    help: "leave, as Ctrl-D does, or Ctrl-C at an empty prompt",
    example: "quit",
  },
];

export const withBuiltIn = (commands: readonly CommandHelp[]): readonly CommandHelp[] => [...commands, ...BUILT_IN];

export const listTopics = (commands: readonly CommandHelp[]): string[] =>
  Object.keys(TITLES).filter((name) => withBuiltIn(commands).some(({ topic }) => topic === name));

/** Shows the commands to begin with, and names the topics. */
export function overviewText(
  commands: readonly CommandHelp[],
  { width = UNLIMITED_WIDTH, demo }: Pick<ReplContext, "width" | "demo">,
): string {
  const section = (title: string, names: readonly string[]): string => {
    const listed = names.flatMap((name) => findCommand(commands, name) ?? []);
    return listText(title, listed, width);
  };
  const sections = [section("Begin with these commands", FIRST_COMMANDS)];
  if (demo !== undefined) {
    sections.push(section(TITLES.demo, FIRST_FAILURES), `To connect a second terminal, run: ${demo.clientCommand}`);
  }
  const topics = wrapAfter("Topics: ", listTopics(commands).join(", "), width);
  sections.push(`"help COMMAND" shows options and an example. "help TOPIC" lists more commands.\n${topics}`);
  return wrap(sections.join("\n\n"), width);
}

/** Returns the page of a command or a topic; null if there is none. A word such as `queues` is both, and shows both. */
export function pageText(commands: readonly CommandHelp[], word: string, width = UNLIMITED_WIDTH): string | null {
  const all = withBuiltIn(commands);
  const ofTopic = all.filter(({ topic }) => topic === word);
  const [first] = ofTopic;
  const command = first === undefined ? findCommand(all, word) : all.find(({ name }) => name === word);
  const others = ofTopic.filter((one) => one !== command);
  const parts = [command && commandText(command, width), first && listText(TITLES[first.topic], others, width)];
  return parts.filter(Boolean).join("\n\n") || null;
}

function listText(title: string, commands: readonly CommandHelp[], width: number): string {
  const rows = commands.map(({ usage, help }) => [`  ${usage}`, help]);
  return `${colours.bold(title)}\n${alignFields(rows, width)}`;
}

function commandText(command: CommandHelp, width: number): string {
  const { help, details, options = {}, example } = command;
  const description = [`${help.replace(/^./, (first) => first.toUpperCase())}.`, details].filter(Boolean).join(" ");
  const rows = Object.entries(options).map(([name, option]) => [
    `  ${name} ${option.value ?? ""}`.trimEnd(),
    option.help,
  ]);
  return [
    wrapAfter(`${colours.bold("Usage:")} `, usageOf(command), width),
    wrap(description, width),
    alignFields(rows, width),
    wrapAfter(`${colours.bold("Example:")} `, example, width),
  ]
    .filter(Boolean)
    .join("\n");
}
