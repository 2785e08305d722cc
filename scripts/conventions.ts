/** `npm run check -- conventions`: checks the few rules that oxlint has no rule for. Prints one line per violation. */
import { incompleteDocstrings } from "./docs/docstrings.ts"
import { unknownNames } from "./docs/names.ts"
import { type Source, sources } from "./files.ts"

interface Rule {
  readonly files: RegExp
  /** Matches a line that breaks the rule. */
  readonly line: RegExp
  /** If this matches the line or one of the three before it, the line is fine. */
  readonly unless?: RegExp
  readonly message: string
}

const published = /^packages\/\w+\/src\//

/** The code that stores times, or compares them with stored ones. */
const usesStoredTimes =
  /^packages\/(domain\/src\/(admin|effect|partitions|work|data\/(?!sessions)\w+|stm\/(client|commits|contention|engine|kernel|memory|reads|sql|waiting))|server\/(dashboard|src\/(admin|auth|collections|serve\/locks|cli\/jobs))|tuplespace\/src)\/(?!LocalTupleSpace)/

/** Classes of the platform, and those of Effect that have no guard or that only the command line asks for. */
const foreignClasses =
  "Error RangeError TypeError AggregateError Uint8Array Map RegExp Set Date URL IncomingMessage TLSSocket PlatformError CliError Pipeable"
/** Our classes whose objects are made and used inside one store, log, handler or reader, and so stay in one copy of Weft. */
const privateClasses =
  "CallFailed Refusal NotSent ClosedError TooLarge RangeMissing OutcomeUnknown Ended Failure CommandError Ready AttemptFailed " +
  "Cell EmptyCells JsonText Kept LongNumber Readings"

/** Variables of modules that each copy of Weft may have its own of: caches, and what no other copy can reach. */
const ownState =
  "lastKey classNames databaseIds nestingKeys loaded usedBytes absent descriptions codecs last " +
  "problems waits checkTimer known sharedWriter knownCompatible lastSession warned frozen kinds maps " +
  "fieldNumbers lastFieldNumber changedFields " +
  "contentsByValue maskPrefixes noKeys noCells noEntries noStamps scripts lastSent quietUntilMillis atExit " +
  "rotations outlines cellTexts parsedByText cachedChars sharedMeter lastParsed radosClients lastKeyBuffer " +
  "splitCache indexCache keptFieldsCache decodedByAttempt nextNumber lastDenied permitSummaries"

const noneOf = (names: string): string => `(?!(${names.replaceAll(" ", "|")})\\b)`

/** A comparison of a message, of the key of a reason, or of the name of a cause. */
const decisionByText = [
  /\bmessage\)?\??\.(includes|startsWith|endsWith|match|search|indexOf)\(/,
  /\.(test|exec)\(.*\bmessage\)/,
  /\.message [!=]== (?!undefined|"")/,
  /\b(reason|error)\??\.key( [!=]== (?!undefined)|\??\.(includes|startsWith|endsWith|split)\()/,
  /\bcause\)?\??\.name\b/
]

/** A private field of a fiber or a scope, a replaced method of a fiber, or a context key that Effect does not export. */
const effectInternals = [
  /\b_(stack|observers|interruptedCause|children|parent|exit|yielded|running|dispatcher)\b/,
  /\bFiberInternals\b|(?<!\bEffect)\.(interruptible|supervisor)\b|\bstate\.finalizers?\b/,
  /"interruptUnsafe"|\.interruptUnsafe =|\b(Reflect\.\w+|Object\.(assign|defineProperty))\(fiber\b/,
  /(?<!from |import\()"effect\/([a-z]+\/)?[A-Z]/
]

/** The files whose classes have `#` members, because `private` would hide nothing at run time. */
const hidesMembers = [
  // Programs get these handles and sessions, and may log, compare or enumerate them.
  /domain\/src\/(data\/collections\/(\w+\/)?(D[A-Z]\w+|\w+Impl)|work\/jobs\/JobsImpl)\.ts$/,
  /\/src\/(data\/sessions|client)\/(Sessions|SessionEnd|ClientSessions?)\.ts$/,
  // Browsers load these classes, and minifiers shorten only `#` members.
  /data\/sessions\/Renewals\.ts$/,
  /server\/src\/client\/(calls\/SendQueue|live\/LiveQueries)\.ts$/,
  // Tests of comparisons need a field that no comparison sees.
  /test\/support\/schemas\/misleading\.ts$/,
  // These hold tokens or keys.
  /server\/src\/(auth\/Authenticator|client\/transport\/(ClientLogin|failover|webSocketTransport)|serve\/net\/tls)\.ts$/,
  // Node adds properties of its own to a stream.
  /server\/(src\/serve\/net\/CountedStream|test\/client\/simulation\/Network)\.ts$/,
  // These test what Weft does with such members of the user's classes.
  /\/(immutableStates|structuralSharing)\.test\.ts$/
]

const rules: ReadonlyArray<Rule> = [
  {
    files: new RegExp(`^(?!.*(${hidesMembers.map(({ source }) => source).join("|")})).*\\.tsx?$`),
    line: /^\s+((static|readonly|async|get|set) )*\*?#[a-zA-Z]\w*[(<:?! ]/,
    message: "write `private`, or list the file in `hidesMembers` if its members must be hidden at run time"
  },
  {
    files: /^packages\/domain\/src\/(?!stm\/interop\/)/,
    line: new RegExp(effectInternals.map(({ source }) => source).join("|")),
    unless: /"effect\/schema\//,
    message: "Effect may change this in any version: use it only in interop/, with a probe in selfCheck.ts"
  },
  {
    files: published,
    line: new RegExp(` instanceof ${noneOf(`${foreignClasses} ${privateClasses}`)}`),
    message: "instanceof is false for objects of a second copy of Weft: use `Class.is` (core/typeId.ts)"
  },
  {
    files: published,
    line: new RegExp(
      `^(export )?(let ${noneOf(ownState)}|const ${noneOf(ownState)}\\w+(: .*)? = (Symbol\\(|new Weak|new (Map|Set)(<.*>)?\\(\\)))`
    ),
    message: "a second copy of Weft would have its own: use sharedByCopies or Symbol.for, or list it in `ownState`"
  },
  {
    files: published,
    line: /[!=]== Store\b(?!\.)|\.store [!=]== [\w.]+\.base\.store\b(?!\.)/,
    message: "a second copy of Weft has another class for the same store: compare their `key`"
  },
  {
    files: published,
    line: new RegExp(decisionByText.map(({ source }) => source).join("|")),
    unless: /\bno code\b/,
    message:
      "the wording of an error may change: decide by its tag or its `code`, or say in a comment which other software has `no code` for this"
  },
  {
    files: usesStoredTimes,
    line: /\b(currentTime(Millis|Nanos)|Date\.now\b|DateTime\.now|new Date\(\))/,
    unless: /\bown clock\b/,
    message:
      "the clock of a process may be wrong: use tx.nowMillis or storeNow (backend/time/storeTime.ts), monotonicMillis for a duration, or say in a comment why its `own clock` is right"
  },
  {
    files: /./,
    line: /(?<![\w.])\/(work|home|root|Users)\/[\w.-]+|https?:\/\/(registry\.|[\w.-]+\.(internal|corp|lan)\b)/,
    message: "this path or host exists only on one machine: use a relative path or a setting"
  },
  {
    files: /(^|\/)package-lock\.json$/,
    line: /"resolved": "https?:/,
    message: "the lock file names a registry: install with omit-lockfile-registry-resolved=true (.npmrc)"
  },
  {
    files: /(?<!\/scale)\.ts$/,
    line: /\benv(\.|\[")WEFT_SCALE/,
    message: "use isFullScale (@weft/domain/testing/scale)"
  },
  { files: /\.md$/, line: /\b(TODO|FIXME)\b/, message: "unfinished work: do it now or open an issue" },
  {
    files: /\.tsx?$/,
    // A comment defines a term in italics. Each of these words once had five meanings or more.
    line: /\b(mark|slot|record|round|part)s?\*(?![\w*/`])/i,
    message: "this term has too many meanings: take a name that needs no definition"
  },
  {
    files: /\.tsx?$/,
    line: /\bas (any|unknown as)\b/,
    unless: /\/\/|\/\*|\*\/|^\s*\*/m,
    message: "a cast needs a comment that says why it is correct"
  },
  {
    files: /\/(test|testing)\/.*\.ts$|^test\/.*\.test\.ts$/,
    line: /^[^"'`]*(\bprocess\.env(\.\w+|\[[^\]]+\])|\bglobalThis\.\w+|\.prototype\.\w+) *(\?\?|\|\|)?=(?!=)/,
    message: "test files share a process, so this affects other tests: pass it as an argument"
  }
]

export const violations = ({ path, text }: Source): ReadonlyArray<string> => {
  const lines = text.split("\n")
  return rules
    .filter(({ files }) => files.test(path))
    .flatMap(({ line, message, unless }) =>
      lines.flatMap((text, i) =>
        line.test(text) && unless?.test(lines.slice(Math.max(0, i - 3), i + 1).join("\n")) !== true
          ? [`${path}:${i + 1} ${message}`]
          : []
      )
    )
}

if (import.meta.main) {
  const all = sources()
  const found = [...all.flatMap(violations), ...all.flatMap(incompleteDocstrings), ...unknownNames(all)]
  console.log([...found, `${found.length} violations of the conventions`].join("\n"))
  process.exitCode = found.length === 0 ? 0 : 1
}
