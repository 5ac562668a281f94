# Runs the parts of `.ci/run` side by side, each in a job of its own.
name: Parts

on:
  workflow_call:
    inputs:
      full:
        type: boolean
        default: false

permissions:
  contents: read

env:
  TIER: ${{ inputs.full && '--full' || '' }}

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
        run: echo "parts=$(.ci/run ${TIER:+"$TIER"} --list | jq -Rnc '[inputs] - ["install"]')" >> "$GITHUB_OUTPUT"

  part:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    name: ${{ matrix.part }}
    runs-on: ubuntu-latest
    timeout-minutes: ${{ inputs.full && 180 || 60 }}
    # .ci/install installs packages of Debian as root.
    container:
      image: node:26-bookworm
      # Tests kill processes, and `--init` removes their orphans. Without `--privileged`, the tests that create
      # namespaces, mounts and containers are skipped.
      options: --init ${{ inputs.full && '--privileged' || '' }}
      # Tests mount overlays in /tmp. That fails on the root file system of a container, which is an overlay itself.
      volumes:
        - /tmp
    env:
      PART: ${{ matrix.part }}
      # "Re-run failed jobs" resumes from the record of the previous attempt.
      RECORD_KEY: record-${{ github.run_id }}-${{ matrix.part }}-attempt-
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0 # The tests build the earlier releases.
      # The checkout belongs to another user than the container's root, so git would refuse to read it.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - if: inputs.full
        uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - if: inputs.full
        uses: actions/cache/restore@v4
        with:
          path: .git/full-tier
          key: ${{ env.RECORD_KEY }}${{ github.run_attempt }}
          restore-keys: ${{ env.RECORD_KEY }}
      - run: .ci/run ${TIER:+"$TIER"} install "$PART"
      - if: inputs.full && (failure() || cancelled())
        uses: actions/cache/save@v4
        with:
          path: .git/full-tier
          key: ${{ env.RECORD_KEY }}${{ github.run_attempt }}
