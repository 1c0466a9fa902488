name: setup
description: Installs the tools of the checks.

runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      with:
        go-version-file: go.mod
    - uses: actions/setup-node@v5
      with:
        node-version: 26
    - uses: mamba-org/setup-micromamba@v2
    # In a user namespace, root cannot enter the private directory of another user.
    - run: chmod o+x "$HOME"
      shell: bash
