name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: write

jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      IBRL_AGENTS: cache,release,go
    steps:
      - uses: actions/checkout@v5
        with:
          # The version of a package counts the commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: "26"
      - name: Check that the tag is the package's version, and has release notes
        run: |
          version=$(jq -r .version package.json)
          test "$GITHUB_REF_NAME" = "v$version"
          awk -v version="$version" '/^## / { inside = $2 == version; next } inside' CHANGELOG.md > "$RUNNER_TEMP/notes.md"
          test -s "$RUNNER_TEMP/notes.md"
      - name: Point the links of the release notes at the tag
        run: sed -i "s|](docs/|]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/|g" "$RUNNER_TEMP/notes.md"
      - run: npm ci
      - run: npm run test:setup
      - run: npm test -- --slow --no-skips
      - run: npm run package
        env:
          DEBEMAIL: ${{ vars.DEBEMAIL }}
      - run: sha256sum --check SHA256SUMS
        working-directory: packages
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file "$RUNNER_TEMP/notes.md" packages/*
        env:
          GH_TOKEN: ${{ github.token }}
