name: Publish

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  gate:
    uses: ./.github/workflows/gate.yml

  long-tests:
    runs-on: ubuntu-latest
    timeout-minutes: 300
    container:
      image: node:24-bookworm
      options: --privileged --init
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # MySQL, Valkey, MongoDB and Kubernetes come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: npm ci
      - run: npm run test:all -- --shard ${{ matrix.shard }}/2

  # Authenticates as the packages' trusted publisher, so the repository stores no token.
  publish:
    needs: [gate, long-tests]
    runs-on: ubuntu-latest
    timeout-minutes: 15
    environment: npm
    # One job per package, so that a failed one can be rerun alone.
    strategy:
      max-parallel: 1
      matrix:
        directory: [., engine-kit]
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 24
          package-manager-cache: false
      - run: npm ci
      - run: npm run set-version -- --check "$GITHUB_REF_NAME"
      # Provenance requires that the manifests name the repository that built them.
      - run: >-
          npm pkg set --include-workspace-root --workspace engine-kit
          repository.type=git "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
      - run: npm publish --provenance --tag "$TAG"
        working-directory: ${{ matrix.directory }}
        env:
          TAG: ${{ contains(github.ref_name, '-') && 'next' || 'latest' }}
