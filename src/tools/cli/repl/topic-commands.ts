/** Commands that send and receive the messages of topics. */

import { untilAborted } from "../../../base/async/wait.ts";
import { onOneLine } from "../../../base/codec/escape.ts";
import { colours, valueText } from "../output/text.ts";
import { type ReplCommand, untilCtrlC, wordAt } from "./command.ts";
import { toJson } from "./listing.ts";
import { parseValue } from "./values.ts";

const subscribe: ReplCommand = {
  name: "subscribe",
  topic: "topics",
  usage: "subscribe TOPIC",
  help: "print a topic's messages, until Ctrl-C",
  details: 'A topic stores no messages, so subscribe first, and then type "publish" in a second terminal.',
  example: "subscribe news",
  words: [1, 1],
  run: ({ words: [topic = ""] }, context) =>
    untilCtrlC(context, async (signal) => {
      const { client, print, emit } = context;
      const onMessage = (message: unknown): void => {
        print(onOneLine(valueText(message)));
        emit?.({ type: "message", topic, message: toJson(message) });
      };
      const onGap = (): void => {
        print(colours.yellow("(messages might have been lost here)"));
        emit?.({ type: "gap", topic });
      };
      await client.subscribe(topic, onMessage, { onGap, signal });
      print(colours.dim(onOneLine(`subscribed to ${topic}`)));
      emit?.({ type: "subscribed", topic });
      await untilAborted(signal);
    }),
};

const publish: ReplCommand = {
  name: "publish",
  topic: "topics",
  usage: "publish TOPIC VALUE",
  help: "send a message to a topic's subscribers",
  details: "VALUE is JSON or text.",
  example: 'publish news "hello world"',
  words: [2, 2],
  run: async (args, { client, signal, print }) => {
    const [topic = ""] = args.words;
    const subscribers = await client.publish(topic, parseValue(wordAt(args, 1)), { signal });
    const rest = subscribers === 0 ? ", and a topic stores no messages" : "";
    print(`sent to ${subscribers} ${subscribers === 1 ? "subscriber" : "subscribers"}${rest}`);
    return { topic, subscribers };
  },
};

export const TOPIC_COMMANDS: readonly ReplCommand[] = [subscribe, publish];
