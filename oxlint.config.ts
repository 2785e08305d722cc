/** Lint rules, with the rules of which module may import which. `test/scripts/lint.test.ts` shows that each one bites. */
import { defineConfig, type OxlintOverride } from "oxlint"

interface Ban {
  readonly regex: string
  readonly message: string
  readonly importNames?: Array<string>
  readonly allowImportNames?: Array<string>
}

/** An override replaces the options of earlier ones, so each one repeats the bans of the folders around it. */
const banImports = (files: Array<string>, patterns: Array<Ban>): OxlintOverride => ({
  files,
  rules: { "no-restricted-imports": ["error", { patterns }] }
})

/**
 * A regular expression for the strings that start with none of the prefixes. `$` in a prefix is the end of the string.
 * oxlint has no lookahead, and a negated glob would lift the other bans, too.
 */
const noneOf = (prefixes: ReadonlyArray<string>): string => {
  const branches = Map.groupBy(prefixes, (prefix) => prefix[0]!)
  const deeper = [...branches]
    .filter(([, all]) => all.every((prefix) => prefix.length > 1))
    .map(([first, all]) => `[${first}]${noneOf(all.map((prefix) => prefix.slice(1)))}`)
  return `(${[`[^${[...branches.keys()].join("")}]`, ...(branches.has("$") ? [] : ["$"]), ...deeper].join("|")})`
}

/** Bans every package but these. A name that ends with `:` or `/` is a prefix. */
const onlyPackages = (names: ReadonlyArray<string>, message: string): Ban => ({
  regex: `^${noneOf([".", ...names.flatMap((name) => (/[:/]$/.test(name) ? [name] : [`${name}$`, `${name}/`]))])}`,
  message
})

const node = ["node:", "@effect/platform-node"]

/** What the published code of each package may import besides `effect`. */
const dependencies: Readonly<Record<string, ReadonlyArray<string>>> = {
  "packages/domain": [],
  "packages/raft": node,
  "packages/backends": [...node, "@weft/domain", "@weft/raft", "@effect/sql-pg", "@redis/client", "koffi"],
  "packages/tuplespace": ["node:", "@weft/domain"],
  "packages/server": [...node, "@weft/domain", "@weft/raft", "@weft/backends", "@weft/tuplespace", "@duckdb/node-api"],
  "apps/demo": [...node, "@weft/"],
  "apps/billing": [...node, "@weft/"]
}

const dependenciesOf = (home: string, more: ReadonlyArray<string> = []): Ban =>
  onlyPackages(
    ["effect", ...(dependencies[home] ?? []), ...more],
    "This package must not depend on it. `dependencies` in oxlint.config.ts lists what it may import."
  )

const otherPackage: Ban = {
  regex: "^(\\.\\./)+((packages|apps)/)?(domain|raft|backends|tuplespace|server|demo)/(src|testing|test|dashboard)/",
  message: "Import another package by one of its exports."
}
const tests: Ban = { regex: "^((\\.\\./)+|@weft/\\w+/)test/", message: "Published code must not import test/." }
const testing: Ban = { regex: "^(\\.\\./)+testing/", message: "src/ must not import testing/." }
const unstableHash = "Effect's hash may change, so nothing that is stored or sent may depend on it. Use murmur3."
const inSource = (home: string): Array<Ban> => [
  dependenciesOf(home),
  otherPackage,
  tests,
  testing,
  { regex: "^effect/Hash$", message: unstableHash },
  { regex: "^effect$", importNames: ["Hash"], message: unstableHash }
]

/** Effect's modules with only values and types. Nothing in them runs, waits, reads a clock or draws random numbers. */
const plainData =
  "Array BigDecimal BigInt Boolean Brand Chunk Data Encoding Equal Equivalence Function HashMap HashSet Iterable Match Number Option Order Ordering Pipeable Predicate Record Redacted Result Schema SchemaAST SchemaIssue String Struct Tuple Types".split(
    " "
  )
const pure = "core/ is pure: it imports only other cores and Effect's data types."
const inCore = (depth: number): Array<Ban> => [
  { regex: `^(\\.\\./){${depth + 1}}`, message: pure },
  { regex: "^effect$", allowImportNames: plainData, message: pure },
  { regex: `^effect/${noneOf(plainData.map((name) => `${name}$`))}`, message: pure },
  onlyPackages(["effect", "@weft/domain/core", "@weft/raft/core"], pure)
]

const coreRules = (home: string): Array<OxlintOverride> =>
  [0, 1, 2].map((depth) =>
    banImports([`${home}/src/core/${"*/".repeat(depth)}*.ts`], [...inSource(home), ...inCore(depth)])
  )

const packageRules = (home: string): Array<OxlintOverride> => [
  banImports([`${home}/src/**`, `${home}/examples/**`], inSource(home)),
  banImports(
    [`${home}/testing/**`],
    [dependenciesOf(home, ["node:", "vitest", "@effect/vitest"]), otherPackage, tests]
  ),
  banImports([`${home}/dashboard/**`], [dependenciesOf(home, ["preact", "rolldown", "uplot"]), otherPackage, tests]),
  ...coreRules(home)
]

/** A rule for some files in the `src` of a package. */
const layer = (name: string, files: ReadonlyArray<string>, ...bans: Array<Ban>): OxlintOverride =>
  banImports(
    files.map((file) => `packages/${name}/src/${file}`),
    [...inSource(`packages/${name}`), ...bans]
  )

/**
 * The folders of `domain/src` above `core`, from the bottom. Each may import only those before it.
 * The folders of an inner list may import each other.
 */
const domainOrder: ReadonlyArray<ReadonlyArray<string>> = [
  "backend/",
  "stm/interop/",
  "stm/kernel/",
  "stm/client/",
  "stm/contention/",
  "stm/past/",
  "stm/memory/",
  "stm/commits/",
  "stm/reads/",
  "stm/waiting/",
  "stm/reports/",
  "stm/engine/",
  "stm/context/",
  "stm/fences/",
  "stm/run/",
  "stm/operations/",
  "stm/store/",
  "stm/live/",
  "stm/sql/",
  "stm/explain/",
  ["stm/Tx.ts", "stm/RetryPolicy.ts"],
  "data/schema/",
  ["data/sessions/", "data/leases/", "data/expiry/", "data/collections/"],
  "data/locks/",
  "data/coordination/",
  "work/jobs/types/",
  "work/jobs/stored/",
  "work/jobs/operations/",
  "work/jobs/inbox/",
  "work/jobs/worker/",
  "work/jobs/threads/",
  ["work/jobs/JobsForClients.ts", "work/jobs/JobsImpl.ts", "work/jobs/DJobs.ts"],
  "work/workflows/",
  "admin/",
  "partitions/",
  "tenants/",
  "application/",
  "effect/",
  "public/"
].map((level) => [level].flat())

/** Bans what comes after this file or folder in `domainOrder`. */
const laterThan = (path: string, allowed?: string): Ban => {
  const level = domainOrder.findIndex((paths) => paths.some((each) => path.startsWith(each)))
  const later = domainOrder.slice(level + 1).flat()
  // An import may leave out the folders that both paths begin with.
  const shorten = (other: string) =>
    other.replaceAll(/\w+\//g, (folder, at) => (path.startsWith(other.slice(0, at) + folder) ? `(${folder})?` : folder))
  const relative = later.filter((other) => other !== allowed).map(shorten)
  return {
    regex: `^(\\.\\./)+(${[...relative, "(index|unstable|internal\\w*)\\.ts"].join("|")})`,
    message: "A folder imports only those before it in `domainOrder` of oxlint.config.ts."
  }
}

const unlisted: Ban = { regex: "^\\.", message: "Add this file or its folder to `domainOrder` in oxlint.config.ts." }

const onlyContract: Ban = {
  regex: `^\\.\\./${noneOf(["../core/", "../backend/"])}`,
  message: "The kernel imports only core/ and backend/. A feature takes part as a Participant."
}

const attempt: Ban = {
  regex: "/stm/kernel/Attempt\\.ts$",
  message: "Operations use TxView. Only stm/ and the `participants` in oxlint.config.ts know Attempt."
}

const onlySharedParts: Ban = {
  regex: `^\\.\\./collections/${noneOf(["base/"])}`,
  message: "leases/ has what queues, tuple spaces and jobs share, and imports none of them."
}

/** The files outside `stm/` that take part in a transaction through its hooks, or run attempts. */
const participants = [
  "data/collections/View.ts",
  "data/collections/map/indexes/buildThenRestart.ts",
  "data/expiry/{FutureTimes,renewals,scheduleEviction}.ts",
  "effect/internal/TakenTokens.ts",
  "work/jobs/inbox/InboxProbe.ts",
  "work/jobs/operations/Leases.ts"
]

/** Any process cleans up after any other, also one that has no jobs. So these files know the cells of jobs. */
const cleanups = ["data/sessions/cleanup.ts", "data/expiry/sweep.ts"]

/** The worker of a subscription holds a lock. */
const topicWorker = "data/collections/topic/storeWorker.ts"

const domainLayer = (path: string): OxlintOverride =>
  layer("domain", [path.replace(/\/$/, "/**")], laterThan(path), ...(path.startsWith("stm/") ? [] : [attempt]))

const serving = ["protocol", "auth", "collections"]

/** The other folders of `server/src` that each folder may import. `protocol` and `client` have stricter rules below. */
const serverArrows: Readonly<Record<string, ReadonlyArray<string>>> = {
  protocol: [],
  client: ["protocol"],
  auth: ["protocol"],
  collections: ["protocol", "client", "auth"],
  atoms: ["protocol", "client", "collections"],
  serve: serving,
  monitoring: ["auth"],
  admin: ["protocol", "auth", "serve", "monitoring"],
  cli: [...serving, "serve", "admin"]
}

/** The same for the folders of `server/src/serve`. The files beside them connect them, so no folder imports those. */
const serveArrows: Readonly<Record<string, ReadonlyArray<string>>> = {
  partitions: [],
  outages: ["partitions"],
  errors: [],
  limits: [],
  net: ["limits"],
  schemas: ["limits"],
  store: ["errors", "limits"],
  calls: ["errors", "limits", "outages"],
  locks: ["calls", "store"],
  live: ["errors", "limits", "net", "calls", "partitions", "outages", "schemas"]
}

const serverBan = (folder: string): Ban => ({
  regex: `^(\\.\\./)+(${Object.keys(serverArrows)
    .filter((other) => other !== folder && !serverArrows[folder]!.includes(other))
    .join("|")})/`,
  message: `${folder}/ must not import it. \`serverArrows\` in oxlint.config.ts lists what it may import.`
})

const serveBan = (folder: string): Ban => ({
  regex: `^\\.\\./${noneOf(["../", ...serveArrows[folder]!.map((other) => `${other}/`)])}`,
  message: `serve/${folder}/ must not import it. \`serveArrows\` in oxlint.config.ts lists what it may import.`
})

const clientOnly = "The client loads nothing of the server: import only client/ and protocol/."
const stores = ["file", "postgres", "redis", "ceph", "raft"]

const layers = [
  layer("domain", ["index.ts", "unstable.ts", "internalClient.ts"], attempt),
  // The rules after this one lift it for each place that has its order.
  layer("domain", ["*/**/*.ts"], unlisted),
  ...coreRules("packages/domain"),
  ...domainOrder.flat().map(domainLayer),
  layer("domain", ["stm/kernel/*"], onlyContract),
  layer("domain", ["data/leases/*"], laterThan("data/leases/"), attempt, onlySharedParts),
  ...participants.map((files) => layer("domain", [files], laterThan(files))),
  ...cleanups.map((file) => layer("domain", [file], laterThan(file, "work/jobs/stored/"), attempt)),
  layer("domain", [topicWorker], laterThan(topicWorker, "data/locks/"), attempt),
  ...Object.keys(serverArrows).map((folder) => layer("server", [`${folder}/**`], serverBan(folder))),
  ...Object.keys(serveArrows).map((folder) =>
    layer("server", [`serve/${folder}/*`], serverBan("serve"), serveBan(folder))
  ),
  // These three allow only each other, so the client can't load the server through a third module either.
  ...["**", "*/*"].flatMap((files, depth) => {
    const outside = `^(\\.\\./){${depth + 1}}`
    return [
      layer("server", [`protocol/${files}`], {
        regex: outside,
        message: "protocol/ must import neither client nor server."
      }),
      layer("server", [`client/${files}`], { regex: outside + noneOf(["protocol/"]), message: clientOnly })
    ]
  }),
  layer("server", ["RemoteStore.ts"], { regex: `^\\./${noneOf(["client/", "protocol/"])}`, message: clientOnly }),
  ...[...stores, "shared"].map((store) => {
    const others = stores.filter((other) => other !== store)
    const modules = others.map((other) => `${other[0]!.toUpperCase()}${other.slice(1)}Backend`)
    return layer("backends", [`internal/${store}/**`], {
      regex: `^(\\.\\./)+((internal/)?(${others.join("|")})/|public/|(${modules.join("|")}|Backends|index)\\.ts)`,
      message: "No store imports another. Move what they share to shared/."
    })
  })
]

const impure =
  "Date performance setTimeout setInterval setImmediate queueMicrotask Promise process console crypto globalThis navigator fetch require"
const driver = "core/ has no clock, randomness, scheduling or I/O. Leave it to the driver."
const temporal = {
  name: "Temporal",
  message: "Some builds of Node 26 and some browsers lack it. Use Effect's DateTime."
}
const everyTest = "Run every test, or use skipIf with the reason in the name."
const shared = "Test files share a process. Pass it as an argument."

export default defineConfig({
  plugins: ["typescript", "unicorn", "oxc", "import", "node"],
  categories: { correctness: "error", suspicious: "error" },
  rules: {
    "no-unused-vars": ["error", { argsIgnorePattern: "^_", varsIgnorePattern: "^_", caughtErrorsIgnorePattern: "^_" }],
    eqeqeq: "error",
    "no-sequences": ["error", { allowInParentheses: false }],
    "no-restricted-globals": ["error", temporal],
    "no-var": "error",
    "prefer-const": "error",
    "arrow-body-style": "error",
    "no-throw-literal": "error",
    "import/no-default-export": "error",
    "import/no-cycle": ["error", { ignoreTypes: false }],
    "typescript/consistent-type-imports": "error",
    "typescript/ban-ts-comment": "error",
    "typescript/no-non-null-assertion": "off",
    "max-lines-per-function": ["error", { max: 70, skipBlankLines: true, skipComments: true }],
    "require-yield": "off",
    "no-shadow": "off",
    "no-await-in-loop": "off",
    "no-underscore-dangle": "off",
    "no-unused-expressions": "off",
    // It misses each use in `Effect.gen({ self: this }, …)`.
    "no-unused-private-class-members": "off",
    "no-extend-native": "error",
    "import/no-unassigned-import": "off",
    "import/namespace": "off",
    "unicorn/consistent-function-scoping": "off",
    "unicorn/no-array-sort": "off",
    "unicorn/no-array-reverse": "off",
    "unicorn/no-thenable": "off",
    "unicorn/require-module-specifiers": "off",
    "oxc/no-map-spread": "off",
    "unicorn/no-new-array": "off",
    "typescript/no-this-alias": "off",
    "typescript/no-extraneous-class": "off",
    "unicorn/require-post-message-target-origin": "off",
    "no-useless-concat": "off",
    "no-unmodified-loop-condition": "off",
    // A long file usually has two subjects. Split it by subject, never by length.
    "max-lines": ["warn", { max: 600, skipComments: true }],
    "no-warning-comments": ["error", { terms: ["todo", "fixme"], decoration: ["*"] }]
  },
  overrides: [
    banImports(["{packages,apps}/**"], [otherPackage]),
    // A new package may import only `effect` until it is listed in `dependencies`.
    ...["{packages,apps}/*", ...Object.keys(dependencies)].flatMap(packageRules),
    ...layers,
    // An attempt, its transaction and the interfaces that they call name each other's types.
    {
      files: ["packages/domain/src/stm/kernel/*"],
      rules: { "import/no-cycle": ["error", { ignoreTypes: true }] }
    },
    {
      files: ["packages/*/src/core/**"],
      rules: {
        "no-restricted-globals": ["error", temporal, ...impure.split(" ").map((name) => ({ name, message: driver }))],
        "no-restricted-properties": ["error", { object: "Math", property: "random", message: driver }],
        "oxc/no-async-await": "error"
      }
    },
    {
      files: ["**/test/**", "**/testing/**"],
      rules: {
        // `vitest/no-focused-tests` does not know `it.effect.only`.
        "no-restricted-properties": [
          "error",
          { property: "only", message: everyTest },
          ...["it", "test", "describe"].map((object) => ({ object, property: "skip", message: everyTest })),
          { object: "process", property: "chdir", message: shared },
          { object: "vi", message: shared }
        ]
      }
    },
    { files: ["**/test/**", "**/testing/**", "bench/**", "scripts/**"], rules: { "max-lines-per-function": "off" } },
    { files: ["*.config.ts", "scripts/site/tools/vitepress/**"], rules: { "import/no-default-export": "off" } }
  ],
  ignorePatterns: ["**/dist/**", "test/fixtures/**"]
})
