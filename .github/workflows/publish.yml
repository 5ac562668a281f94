# "Make a release" in scripts/release/README.md says what this workflow needs.
name: Publish

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  # The build runs the code of many dependencies, so it has a job without the right to publish.
  pack:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag, the package and the changelog agree
        run: |
          fail() { echo "::error::$1"; exit 1; }
          version=${GITHUB_REF_NAME#v}
          url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git
          [ "$(jq -r .version package.json)" = "$version" ] || fail "The version in package.json is not $version."
          [ "$(grep -m 1 '^## ' CHANGELOG.md)" = "## $version" ] || fail "The first section of CHANGELOG.md is not $version."
          [ "$(jq -r .repository.url package.json)" = "$url" ] || fail "repository.url in package.json is not $url."
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: npm ci
      - run: npm pack
      - uses: actions/upload-artifact@v5
        with:
          name: package
          path: "*.tgz"
          if-no-files-found: error

  site:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: read
      pages: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - id: pages
        uses: actions/configure-pages@v5
      - run: npm ci
      - run: npm run docs -- --base "$BASE/"
        env:
          BASE: ${{ steps.pages.outputs.base_path }}
      - uses: actions/upload-pages-artifact@v4
        with:
          path: docs
          retention-days: 7 # A failed part of the tests may be repeated on another day.

  test:
    needs: [pack, site]
    uses: ./.github/workflows/full.yml

  npm:
    needs: test
    runs-on: ubuntu-latest
    timeout-minutes: 15
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: package
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      # Only the first release needs the token, because npm can trust a workflow only for a package that exists.
      - if: env.NPM_TOKEN != ''
        run: npm config set "$(npm config get registry | sed 's/^https://'):_authToken" "$NPM_TOKEN"
        env:
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
      - run: npm publish ./*.tgz --provenance --access public

  github:
    needs: test
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: package
      - name: Create the release, with the packed file
        run: |
          notes="See [the changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
          gh release create "$GITHUB_REF_NAME" ./*.tgz --verify-tag --notes "$notes"
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}

  pages:
    needs: test
    runs-on: ubuntu-latest
    timeout-minutes: 15
    environment: github-pages
    permissions:
      id-token: write
      pages: write
    steps:
      - uses: actions/deploy-pages@v4
