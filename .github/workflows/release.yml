name: Release
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  package:
    needs: test
    runs-on: ubuntu-latest
    timeout-minutes: 20
    permissions:
      contents: write # to create the release
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: pip install build && python -m build
      - run: pip install dist/*.whl && test "$(coord --version)" = "coord ${GITHUB_REF_NAME#v}"
      - run: docker build -f contrib/container/Containerfile -t coord dist
      - run: docker compose -f contrib/compose/compose.yaml up --wait --wait-timeout 120
        env:
          COORD_MEMBER_SECRET: only-for-this-check
      - run: gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --notes "CHANGELOG.md lists the changes."
        env:
          GH_TOKEN: ${{ github.token }}
