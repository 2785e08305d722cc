# Publishes the packages to npm, with provenance. docs/internals/RELEASES.md has the steps of a release.
# npm trusts this workflow by the name of its file, so don't rename it.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  test:
    uses: ./.github/workflows/ci.yaml

  pack:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: "26"
      - run: npm ci
      - name: Check that the files have the version of the tag
        run: |
          npm run set-version -- "${GITHUB_REF_NAME#v}"
          git diff --exit-code
      # npm rejects provenance unless the package names the repository that has built it.
      - name: Name the repository in each package
        run: |
          for folder in packages/*; do
            npm pkg set --workspace "$folder" repository.type=git repository.directory="$folder" \
              repository.url="git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
          done
      - run: npm run pack
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: dist/*.tgz
          if-no-files-found: error

  # Only this job may publish, so it runs no code of the repository or of its dependencies.
  publish:
    needs: [test, pack]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    environment: npm
    permissions:
      id-token: write
    steps:
      # Trusted publishing needs npm 11.5.1 or later, which comes with Node 26.
      - uses: actions/setup-node@v4
        with:
          node-version: "26"
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - name: Publish each package after its dependencies
        env:
          # Only the first version of a package needs a token.
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
        run: |
          if [ -n "$NPM_TOKEN" ]; then
            registry=$(npm config get registry)
            npm config set "${registry#https:}:_authToken" "$NPM_TOKEN"
          fi
          version=${GITHUB_REF_NAME#v}
          for name in domain raft tuplespace backends server; do
            archive=./weft-$name-$version.tgz
            # npm accepts a version once. If this job runs again, it skips the archives that npm has.
            published=$(npm view --silent "@weft/$name@$version" dist.shasum || true)
            if [ "$(sha1sum "$archive")" != "$published  $archive" ]; then
              npm publish "$archive" --provenance --access public
            fi
          done
