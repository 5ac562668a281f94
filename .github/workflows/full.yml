name: Full tier

on:
  schedule:
    - cron: "23 2 * * 1"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: echo "parts=$(.ci/run --full --list | jq -Rnc '[inputs] - ["install"]')" >> "$GITHUB_OUTPUT"

  # Each part has its own job, so that a failed part can be repeated alone.
  part:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    name: ${{ matrix.part }}
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container:
      image: node:26-bookworm
      # Without `--privileged`, the tests that create namespaces, mounts and containers are skipped.
      options: --init --privileged
      # Tests mount overlays in /tmp. That fails on the root file system of a container, which is an overlay itself.
      volumes:
        - /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0 # The tests build the earlier releases.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/run --full install
      - run: .ci/run --full "$PART"
        env:
          PART: ${{ matrix.part }}
