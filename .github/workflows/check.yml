# The checks that a change must pass before it is merged.
name: check

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    container:
      image: debian:12
      # Some tests create namespaces, and need an init that reaps the processes they kill.
      options: --privileged --init
    steps:
      - name: Install git and make
        run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Trust the checkout, which belongs to another account
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
