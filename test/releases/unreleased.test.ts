/** Data of commit e439c1b96, which is from before the first release, is refused, and `convert-backup` converts it. */

// @slow @node-only @other-packages @long

import { globSync, readFileSync, statSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { removeAll } from "../package/packed.ts";
import { sharedPostgres } from "../support/postgres.ts";
import { suite } from "../support/suite.ts";
import { type Deployment, inPostgres, NAMES, ONE_HOST, runConclave, Shop, threeNodes } from "./shop.ts";

const test = suite("releases: unreleased data");
const getPostgres = sharedPostgres(test);
test.after(removeAll);

const COMMIT = "e439c1b96e163aa5ad7bc3e92c0097878255a00d";
const LONG = { timeoutMs: 400_000 };
const PATTERNS = ["--counter", "*", ...NAMES.flatMap((name) => ["--string", `${name}/text`])];

/** The content of all files but the locks and the sockets. */
const filesOf = (folder: string) =>
  globSync(`${folder}/data/**`)
    .filter((file) => statSync(file).isFile() && !/lock/.test(path.basename(file)))
    .map((file) => [file, readFileSync(file, "base64")]);

async function checkRefused(shop: Shop): Promise<void> {
  const program = await shop.launch(undefined);
  await program.exited;
  assert.match(program.errors, /^DATA_TOO_OLD .*conclave convert-backup/m);
}

/** Returns a description with the changes that a program sees after the conversion. */
const converted = (description: unknown): unknown =>
  JSON.parse(JSON.stringify(description), (key, value) => {
    if (key === "rateLimit" && value?.durationMs) return { limit: value.max, windowMs: value.durationMs };
    return /\/(visits|reserved)/.test(value?.key) ? { ...value, value: Number(value.value) } : value;
  });

/** @param hasSnapshot false if only the log shows the age of the data */
async function convert(deployment: Deployment, hasSnapshot: boolean): Promise<void> {
  const shop = new Shop(deployment);
  await shop.startAll(COMMIT);
  for (const name of NAMES) await shop.call("store", { name, isUnreleased: true, holdsWork: !hasSnapshot });
  const descriptions = await Promise.all(NAMES.map((name) => shop.call("describe", name)));
  await shop.stopAll(hasSnapshot ? "close" : "kill");
  const files = filesOf(shop.folder);
  await checkRefused(shop);
  assert.ok(JSON.stringify(filesOf(shop.folder)) === JSON.stringify(files), "the files are unchanged");

  await shop.startAll(COMMIT);
  await shop.check(descriptions);
  await shop.call("backUp", shop.backup);
  await shop.stopAll("kill");
  if (deployment.size === 1) {
    shop.source = { data: "restored", restore: shop.backup };
    await checkRefused(shop);
  }
  const restore = `${shop.backup}-converted`;
  const { output, errors } = await runConclave(undefined, "convert-backup", shop.backup, restore, ...PATTERNS);
  assert.match(output, "with 8 counters", errors);
  shop.source = { data: "restored", restore };
  await shop.startAll();
  await shop.activateAndFinish(descriptions.map(converted), { isRestored: true });
}

const whole = "is refused and unchanged, and its converted backup is whole";
test.slow(`on one host, a log ${whole}`, () => convert(ONE_HOST, false), LONG);
test.full(`on one host, a snapshot ${whole}`, () => convert(ONE_HOST, true), LONG);
test.full(`on three nodes, a log ${whole}`, async () => convert(await threeNodes(), false), LONG);
test.full(`on PostgreSQL, a snapshot ${whole}`, async () => convert(inPostgres((await getPostgres()).url), true), LONG);

test.slow(
  "`convert-backup` asks which keys are counters, and converts nothing twice",
  async () => {
    const shop = new Shop(ONE_HOST);
    const [old, added] = [shop.backup, `${shop.backup}-converted`];
    const convert = async (...args: string[]) => (await runConclave(undefined, "convert-backup", ...args)).errors;
    await shop.startAll(COMMIT);
    await shop.call("store", { name: "a", isUnreleased: true });
    await shop.call("backUp", old);
    assert.match(await convert(old, added, "--counter", "a/reserved/*"), 'are counters? "a/text", "a/visits". Name');
    assert.match(
      await convert(old, added, "--counter", "a/visit"),
      'No key with a whole number matches --counter "a/visit"',
    );
    assert.match(await convert(old, old, "--string", "*"), "exists already");
    assert.equal(globSync(`${old}?*`), []);
    assert.is(await convert(old, added, "--string", "*", "--counter", "a/v*"), "");
    assert.match(await convert(added, `${added}-again`, "--counter", "*"), "needs no conversion");
  },
  LONG,
);

test.run();
