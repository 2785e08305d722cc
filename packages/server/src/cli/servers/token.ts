/** The command `weft token`. It makes tokens, and edits the files in which a server keeps their hashes. */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as FileSystem from "effect/FileSystem"
import * as Option from "effect/Option"
import type { PlatformError } from "effect/PlatformError"
import * as Redacted from "effect/Redacted"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { isName, parseTokenFile } from "../../auth/tokenFile.ts"
import * as Tokens from "../../auth/Tokens.ts"
import { NothingThere, refuse, token as givenToken } from "../common.ts"
import { json, optional, toggle } from "../flags.ts"
import { printRows } from "../output.ts"

const file = Flag.String("file").pipe(
  Flag.withMetavar("file"),
  Flag.withDescription("The file passed to the server as --users or --admin-tokens")
)

const showFileError = <A, E, R>(self: Effect.Effect<A, E | PlatformError, R>) =>
  Effect.catchTag(self, "PlatformError", (error) => refuse(`${(error as PlatformError).message}.`))

const read = Effect.fnUntraced(function* (path: string) {
  const text = yield* (yield* FileSystem.FileSystem).readFileString(path)
  const tokens = yield* Effect.catch(Effect.fromResult(parseTokenFile(path, text)), (problem) =>
    refuse(`${problem}. Nothing was changed.`)
  )
  return { text, tokens }
})

/** Writes in place, so that the file keeps its owner and the server can still read it. */
const write = (path: string, text: string, flag: "a" | "w") =>
  Effect.scoped(
    Effect.gen(function* () {
      const opened = yield* (yield* FileSystem.FileSystem).open(path, { flag, mode: 0o600 })
      if (text !== "") yield* opened.writeAll(new TextEncoder().encode(text))
      yield* opened.sync
    })
  )

const hashText = (token: Redacted.Redacted): string => Redacted.value(Tokens.hash(token))

const create = Command.make(
  "create",
  {
    name: Argument.String("name").pipe(
      Argument.withDescription("The user. For --admin-tokens, any name that tells you who has the token"),
      Argument.optional
    ),
    file: Flag.optional(file),
    json
  },
  Effect.fnUntraced(function* ({ file, json, name }) {
    if (Option.isSome(name) !== Option.isSome(file))
      return yield* refuse("A name and --file must be given together. No token was created.")
    const token = yield* Tokens.generate
    const [id, hash] = [Tokens.idOf(token), hashText(token)]
    if (Option.isSome(name) && Option.isSome(file)) {
      if (!isName(name.value) || name.value === "sha256")
        return yield* refuse(
          `${JSON.stringify(name.value)} can't be a name. No token was created. Use letters and digits.`
        )
      // Appending nothing creates the file if there is none, so that it can be read.
      yield* write(file.value, "", "a")
      const { text } = yield* read(file.value)
      yield* write(file.value, `${text === "" || text.endsWith("\n") ? "" : "\n"}${name.value}:${hash}\n`, "a")
    }
    yield* Console.log(json ? JSON.stringify({ id, token: Redacted.value(token), hash }) : Redacted.value(token))
  }, showFileError)
).pipe(Command.withDescription("Prints a new token. With a name and --file, adds its hash to that file"))

const list = Command.make(
  "list",
  { file, json },
  Effect.fnUntraced(function* ({ file, json }) {
    const { tokens } = yield* read(file)
    const rows = tokens.map(({ name, token }) => ({ name, id: Tokens.idOf(token), hashed: Tokens.isHash(token) }))
    yield* printRows(json, rows)
  }, showFileError)
).pipe(Command.withDescription("Lists the tokens in a file, oldest first"))

const revoke = Command.make(
  "revoke",
  {
    name: Argument.String("name").pipe(Argument.withDescription("The user")),
    id: optional(Flag.String("id"), "Only this token, as `weft token list` names it"),
    old: toggle("old", "All tokens but the newest"),
    file
  },
  Effect.fnUntraced(function* ({ file, id, name, old }) {
    const { text, tokens } = yield* read(file)
    const revoked = tokens
      .filter((line) => line.name === name)
      .slice(0, old ? -1 : undefined)
      .filter(({ token }) => Option.isNone(id) || id.value === Tokens.idOf(token))
    if (revoked.length === 0) return yield* new NothingThere({ message: `${file} has no such token.` })
    const kept = text.split("\n").filter((_, i) => !revoked.some(({ index }) => index === i))
    yield* write(file, kept.join("\n"), "w")
  }, showFileError)
).pipe(Command.withDescription("Removes the tokens of a user from a file. Its server then closes their connections"))

const hash = Command.make(
  "hash",
  { token: givenToken, file: Flag.optional(file) },
  Effect.fnUntraced(function* ({ file, token }) {
    if (Option.isNone(file) && Option.isNone(token)) return yield* refuse("Set WEFT_TOKEN, or name a file with --file.")
    const content = Option.isSome(file) ? yield* read(file.value) : undefined
    const given = content?.tokens.map((line) => line.token) ?? Option.toArray(token)
    // Check the length now. Once a token is replaced by its hash, the server can no longer refuse it for being too
    // short.
    if (given.some((each) => Redacted.value(each).length < Tokens.minLength))
      return yield* refuse(
        `A token has fewer than ${Tokens.minLength} characters, so its hash would not hide it. Nothing was changed. Create another one with \`weft token create\`.`
      )
    if (Option.isNone(file) || content === undefined) return yield* Console.log(hashText(given[0]!))
    const lines = content.text.split("\n")
    for (const { index, name, token } of content.tokens) lines[index] = `${name}:${hashText(token)}`
    yield* write(file.value, lines.join("\n"), "w")
  }, showFileError)
).pipe(Command.withDescription("Prints the hash of WEFT_TOKEN. With --file, replaces each token there with its hash"))

export const token = Command.make("token").pipe(
  Command.withDescription("Creates, lists and revokes the tokens of a server's clients"),
  Command.withSubcommands([create, list, revoke, hash])
)
