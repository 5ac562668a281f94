/** The pure choices of replicas: their voters, and their own addresses. */

import * as assert from "uvu/assert";
import { chooseOwnAddress } from "../../../src/join/replica.ts";
import { parseDiscover } from "../../../src/server/discovery/search.ts";
import { chooseVoters, type VoterCandidate } from "../../../src/server/discovery/voters.ts";
import { suite } from "../../support/suite.ts";

const test = suite("replicas: choices");

/** A capital letter is a voter. After it: its state unless it is proven, `@zone`, and `#host`. */
function parseCandidate(text: string): VoterCandidate {
  const [, name = "", state = "proven", zone = "", host = name] =
    /^(.)(?::(\w+))?(?:@(\w))?(?:#(\w))?$/.exec(text) ?? [];
  const id = name.toLowerCase();
  return { id, isVoter: name !== id, state: state as VoterCandidate["state"], zone, host };
}

test("the healthiest replicas vote, as far apart as possible, and only so many that the proven ones are a majority", () => {
  for (const [members, voters] of [
    ["A", "a"],
    ["A b", "ab"],
    ["A b c d", "abc"],
    ["A b c D E f", "abcde"],
    ["A b:healthy c:healthy d:unhealthy", "a"],
    ["A B c:healthy d:healthy", "abc"],
    ["A B C d:healthy e:healthy", "abc"],
    ["A#1 B#1 C#1 d:healthy e:healthy", "abc"],
    ["A:healthy#1 B:healthy#1 C:healthy#1 d:healthy e:healthy", "abc"],
    ["A B:healthy C d", "acd"],
    ["A B C:unhealthy", "abc"],
    ["A B C:unhealthy d:healthy", "abd"],
    ["A B:healthy C:unhealthy d:healthy", "abc"],
    ["A B C D E:unhealthy", "abc"],
    ["A B C D E:unhealthy f:healthy", "abcdf"],
    ["A B:unhealthy C:unhealthy D E", "ade"],
    ["A B C:leaving", "ab"],
    ["A B C:leaving d:healthy", "abd"],
    ["A B:healthy C:leaving d:healthy", "a"],
    ["A B C D E:leaving", "abc"],
    ["A:healthy B C:leaving d:healthy", "b"],
    ["A B:unhealthy C:unhealthy D:unhealthy E:unhealthy", "abcde"],
    ["A B:unhealthy C:leaving", "a"],
    ["A:leaving b:unhealthy", ""],
    ["A:leaving B:leaving C:leaving d:healthy e:healthy f:healthy", "def"],
    ["A@x B@x C@y d@z", "acd"],
    ["A#1 B#1 C#2 d#3", "acd"],
    ["A@x#1 B@x#2 C@y#3 d@z#3", "acd"],
  ] as const) {
    assert.is(
      chooseVoters(members.split(" ").map(parseCandidate))
        .map(({ id }) => id)
        .sort()
        .join(""),
      voters,
      members,
    );
  }
});

test("a replica chooses its listed address, otherwise the one most like the listed ones, or the only one", () => {
  for (const [own, listed, chosen] of [
    ["127.0.0.1 172.17.0.2 10.0.0.5", "10.0.0.4 172.17.0.2", "172.17.0.2"],
    ["127.0.0.1 10.0.0.5", "127.0.0.1", "127.0.0.1"],
    ["fd00::5 10.0.0.5", "fd00::5 10.0.0.5", "10.0.0.5"],
    ["172.17.0.2 10.0.0.5", "10.0.1.4", "10.0.0.5"],
    ["::1 fe80::1 10.0.0.5 fd00::5", "fd00::4", "fd00::5"],
    ["127.0.0.1 169.254.0.1 10.0.0.5", "", "10.0.0.5"],
    ["172.17.0.2 10.0.0.5", "", undefined],
    ["10.1.0.5 10.2.0.5", "10.3.0.4", undefined],
    ["127.0.0.1 10.0.0.5", "fd00::4", undefined],
  ] as const) {
    assert.is(chooseOwnAddress(own.split(" "), listed.split(" ").filter(Boolean)), chosen, `${own}; ${listed}`);
  }
});

test("discover takes names and addresses of both IP versions", () => {
  const urls = parseDiscover(["App.internal:7101", "10.0.0.1:7101", "[fd00::1]:7101", "ws://app:3000/conclave/"]);
  assert.equal(urls, ["ws://app.internal:7101", "ws://10.0.0.1:7101", "ws://[fd00::1]:7101", "ws://app:3000/conclave"]);
});

test.run();
