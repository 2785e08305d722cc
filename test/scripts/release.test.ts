/** Tests `withVersion`, which sets Weft's version in a file, and what the release workflow and the root package assume. */
import { expect, it } from "vitest"
import { weftVersion } from "@weft/domain/internal/copies"
import { type Source, sources } from "../../scripts/files.ts"
import { withVersion } from "../../scripts/release/version.ts"

const all = sources()
const fileAt = (path: string): Source => all.find((source) => source.path === path)!
const pathsOf = (files: ReadonlyArray<Source>) => files.map(({ path }) => path)
const manifests = all
  .filter(({ path }) => /^packages\/\w+\/package\.json$/.test(path))
  .map(({ text }) => JSON.parse(text))
const rootManifest = JSON.parse(fileAt("package.json").text)

it("every file has the current weftVersion, and the changelog has a section for it", () => {
  expect(pathsOf(all.filter((source) => withVersion(source, weftVersion).text !== source.text))).toEqual([])
  expect(/^## (\S+)/m.exec(fileAt("CHANGELOG.md").text)?.[1]).toBe(weftVersion)
})

it("after a version bump, the old version remains only in historical files such as the changelog", () => {
  const old = new RegExp(`(?<![\\d.])${weftVersion.replaceAll(".", "\\.")}(?!\\.?\\d)`)
  const files = all.filter(({ path }) => !/^(CHANGELOG|test\/recorded\/)|package-lock/.test(path))
  expect(pathsOf(files.filter((source) => old.test(withVersion(source, "98.76.54").text)))).toEqual([])
  expect(pathsOf(files)).toContain("deploy/Dockerfile")
})

it("in the lock file, only Weft's packages get the new version", () => {
  const lock = JSON.parse(fileAt("package-lock.json").text)
  lock.packages["node_modules/other"] = { name: "other", version: weftVersion, dependencies: { more: weftVersion } }
  const text = JSON.stringify(lock, null, 2)
  const expected = JSON.parse(text, (key, value) =>
    key.startsWith("@weft/") && value === weftVersion ? "98.76.54" : value
  )
  const workspaces = Object.keys(lock.packages).filter((path) => !/node_modules\/|^dist\//.test(path))
  for (const entry of [expected, ...workspaces.map((path) => expected.packages[path])]) entry.version = "98.76.54"
  expect(JSON.parse(withVersion({ path: "package-lock.json", text }, "98.76.54").text)).toEqual(expected)
})

it.each([
  ["1.2.3-dev", "1.2.3"],
  ["1.2.3", "1.3.0-dev"]
])("replaces %s by %s", (from, to) => {
  const source = { path: "docs/install.md", text: `../weft-${from}.tgz` }
  expect(withVersion(source, to).text).toBe(`../weft-${to}.tgz`)
})

it.each(["", "v1.2.3", "1.2", "1.02.3", "1.2.3-rc.1"])("refuses the version %j", (version) => {
  expect(() => withVersion(all[0]!, version)).toThrow("not three numbers")
})

it("the workflow publishes every package, each after its dependencies", () => {
  const [, names] = /for name in (.+); do/.exec(fileAt(".github/workflows/release.yaml").text)!
  const order = names!.split(" ").map((name) => `@weft/${name}`)
  expect(order.toSorted()).toEqual(manifests.map(({ name }) => name))
  for (const { dependencies = {}, name } of manifests) {
    expect(order.slice(order.indexOf(name)).filter((later) => later in dependencies)).toEqual([])
  }
})

it("the root package bundles every package, and links to it under its own name", () => {
  const bundled = manifests.map(({ name }) => name.replace("@weft/", "weft-"))
  const links = Object.fromEntries(
    bundled.flatMap((name, index) => [
      [manifests[index].name, `file:node_modules/${name}`],
      [name, `file:dist/bundled/${name}`]
    ])
  )
  expect(rootManifest.bundleDependencies).toEqual(bundled)
  expect(rootManifest.dependencies).toMatchObject(links)
  expect(rootManifest.acceptDependencies).toEqual(Object.fromEntries(Object.keys(links).map((name) => [name, "*"])))
  const { packages } = JSON.parse(fileAt("package-lock.json").text)
  for (const name of bundled) expect(packages[`dist/bundled/${name}`]).toEqual({})
})

it("the root package asks for what its bundled packages need, because they lose their own dependencies", () => {
  for (const { dependencies = {}, peerDependencies, peerDependenciesMeta } of manifests) {
    for (const [name, range] of Object.entries(dependencies))
      expect(rootManifest.dependencies[name], name).toEqual(name.startsWith("@weft/") ? expect.any(String) : range)
    for (const [name, range] of Object.entries(peerDependencies)) {
      const isOptional = name in peerDependenciesMeta
      if (name.startsWith("@weft/") || (isOptional && range === "*")) continue
      expect(rootManifest.peerDependencies[name], name).toBe(range)
      expect(name in rootManifest.peerDependenciesMeta, name).toBe(isOptional)
    }
  }
})

it("the README installs Weft as the guide does, where a check tries it", () => {
  const [line] = /^npm install .*\n/m.exec(fileAt("README.md").text)!
  expect(fileAt("docs/guide/install.md").text).toContain(line)
})
