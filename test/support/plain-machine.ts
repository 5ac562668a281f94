/** Machines for tests whose state is one small plain value, so that the tests need not declare tables. */

import {
  type AnyMachine,
  type CommandContext,
  defineMachine,
  type Machine,
  type MachineOptions,
  type QueryContext,
  type StandardSchema,
} from "../../src/machine/typed/definition.ts";
import { NO_NAME, Tables } from "../../src/machine/typed/tables.ts";

/** Keeps the value in a single row. Each command copies the whole value. */
class PlainState<Value> extends Tables {
  readonly #rows = this.addTable<{ readonly id: ""; readonly value: Value }>({ isExempt: true });
  readonly #initial: Value;

  constructor(initial: Value) {
    super();
    this.#initial = initial;
  }

  get value(): Value {
    return this.#rows.get(NO_NAME, "")?.value ?? this.#initial;
  }

  set value(value: Value) {
    this.#rows.put(NO_NAME, { id: "", value });
  }
}

type Functions<State, Context> = Readonly<Record<string, (state: State, args: never, context: Context) => unknown>>;

interface PlainOptions<Value, Change, C, Q, A>
  extends Omit<MachineOptions<Value, Change, C, Q, A>, "upgrade" | "metrics"> {
  /** `state` returns the new value, and gets a copy of the old one. */
  readonly upgrade?: { readonly from: AnyMachine; readonly state: (old: never) => NoInfer<Value> };
}

const mapValues = <T, U>(record: Readonly<Record<string, T>>, convert: (value: T) => U): Record<string, U> =>
  Object.fromEntries(Object.entries(record).map(([key, value]) => [key, convert(value)]));

/** Like `defineMachine`, but commands change a plain value in place, and queries read it. */
export function definePlainMachine<
  Value,
  C extends Functions<Value, CommandContext<Change>>,
  Q extends Functions<Value, QueryContext>,
  A extends Readonly<Record<string, StandardSchema | undefined>>,
  Change = never,
>({
  state,
  commands,
  queries,
  upgrade,
  ...rest
}: PlainOptions<Value, Change, C, Q, A>): Machine<Tables, Change, C, Q, A> {
  type State = PlainState<Value>;
  const machine = defineMachine({
    ...rest,
    state: () => new PlainState(state()),
    commands: mapValues(commands, (command) => (plain: State, args: never, context: CommandContext<Change>) => {
      const value = structuredClone(plain.value);
      const result = command(value, args, context);
      plain.value = value;
      return result;
    }),
    queries: mapValues(
      queries ?? ({} as Functions<Value, QueryContext>),
      (query) => (plain: State, args: never, context: QueryContext) => query(plain.value, args, context),
    ),
    ...(upgrade && {
      upgrade: {
        from: upgrade.from,
        fill(next: State, old: PlainState<never>) {
          next.value = upgrade.state(structuredClone(old.value));
        },
      },
    }),
  });
  // Clients use only the types of the arguments and results, which the wrappers keep.
  return machine as unknown as Machine<Tables, Change, C, Q, A>;
}
