name: Full tier

on:
  schedule:
    - cron: "23 2 * * 1"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  linux:
    uses: ./.github/workflows/parts.yml
    with:
      full: true
