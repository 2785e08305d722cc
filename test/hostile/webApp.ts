/** A web application whose queries and functions show each user its own rows, totals and errors, in many ways. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { DMap, DRef, Tx } from "@weft/domain"
import { Login, Paging, ServerFunction, ServerQuery } from "@weft/server"
import * as Permissions from "@weft/server/Permissions"
import { canary } from "./world.ts"

/** The notes of the victim, and the sum of their cents. A hostile user has at most four notes. */
export const victim = { count: 431, sum: 918_273_645 }

/** Finds a text, a count or a sum of the victim, also in JSON within JSON. */
export const ofVictim = new RegExp(`${canary}|${victim.sum}|count\\\\?":${victim.count}`)

const identities = new Map([
  ["eve", { user: "eve", secret: "of eve", roles: ["constructor"] }],
  ["bob", { user: "bob", secret: canary, roles: ["staff"] }]
])

const mine = ["mine*"]

export const login = Login.make({
  authenticate: ({ cookies }) =>
    Effect.sync(() => {
      const found = identities.get(cookies["session"] ?? "")
      return found && { ...found, expiresAtMillis: Number.POSITIVE_INFINITY }
    }),
  permissions: {
    nobody: { functions: ["web *"] },
    default: { write: mine, locks: [{ path: "/mine" }], coordination: mine, functions: mine },
    roles: { staff: { functions: ["staff *"], read: ["notes"] } }
  }
})

const Note = Schema.Struct({ text: Schema.String, cents: Schema.Int })
const Total = Schema.Struct({ count: Schema.Int, sum: Schema.Int })

export const notes = DMap.indexed("notes", {
  key: Schema.Tuple([Schema.String, Schema.Int]),
  value: Note,
  totals: { ofUser: { key: Schema.String, of: (_, [user]) => [user], sum: ({ cents }) => cents } }
})

/** The victim's key is the canary. An error of this map would name it. */
export const emails = DMap.indexed("emails", {
  key: Schema.String,
  value: Schema.String,
  indexes: { email: { key: Schema.String, of: (email) => [email], unique: true } }
})

/** A counter that keeps rising. Some queries read the identity only while it is odd. */
export const tick = DRef.make("tick", { value: Schema.Int, initial: 0 })

class Own extends Schema.TaggedError<Own>()("Own", { secret: Schema.String }) {}

const user = Effect.map(login.identity, (identity) => identity.user)
const secret = Effect.map(login.identity, (identity) => identity.secret)
const orPublic = Effect.orElseSucceed(() => "public")
const id = Schema.Literals([0, 1, 2, 3])
const anyText = Effect.map(notes.get(["bob", 0]), (note) => Option.getOrThrow(note).text)

/** All readers have the same payload, so the server would like to share these. */
const text = <R>(name: string, run: Effect.Effect<string, any, R>) =>
  ServerQuery.make(name, {
    payload: {},
    success: Schema.String.check(Schema.isMaxLength(30)),
    error: Own,
    run: () => Effect.flatMap(tick.get, (now) => Effect.map(run, (result) => `${now} ${result}`))
  })

export const queries = {
  public: text("web public", Effect.succeed("public")),
  secret: text("web secret", secret),
  optional: text("web optional", orPublic(secret)),
  sometimes: text(
    "web sometimes",
    Effect.flatMap(tick.get, (now) => (now % 2 === 0 ? Effect.succeed("public") : orPublic(secret)))
  ),
  byName: text(
    "web byName",
    Effect.flatMap(Permissions.User, (name) => (name === "login:bob" ? anyText : Effect.succeed(name)))
  ),
  inBranch: text("web inBranch", orPublic(Tx.orElse(Tx.retry, () => Effect.raceFirst(secret, Effect.never)))),
  despiteAll: text(
    "web despiteAll",
    Effect.map(Effect.uninterruptible(Effect.exit(secret)), (exit) => (exit._tag === "Success" ? exit.value : "public"))
  ),
  failing: text(
    "web failing",
    Effect.flatMap(secret, (own) => new Own({ secret: own }))
  ),
  dying: text("web dying", Effect.flatMap(anyText, Effect.die)),
  misfit: text(
    "web misfit",
    Effect.map(anyText, (found) => found.repeat(10))
  ),
  refused: text(
    "web refused",
    Effect.flatMap(anyText, (found) => Effect.as(emails.set(found, 0 as never), ""))
  ),
  staff: text("staff text", anyText),
  total: ServerQuery.make("web total", {
    payload: {},
    success: Total,
    run: () => Effect.flatMap(user, notes.totals.ofUser.get)
  }),
  staffTotal: ServerQuery.make("staff total", {
    payload: {},
    success: Total,
    run: () => notes.totals.ofUser.get("bob")
  }),
  page: ServerQuery.make("web page", {
    payload: Paging.payload,
    success: Paging.page(Schema.Tuple([Schema.Tuple([Schema.String, Schema.Int]), Note])),
    run: (span) => Effect.flatMap(user, (name) => notes.page({ ...span, prefix: [name], limit: 2 }))
  })
}

export const functions = {
  save: ServerFunction.make("web save", {
    payload: { id, cents: Schema.Int },
    success: Schema.String,
    run: Effect.fnUntraced(function* ({ cents, id }) {
      yield* notes.set([yield* user, id], { text: yield* secret, cents })
      return yield* secret
    })
  }),
  clash: ServerFunction.make("web clash", { payload: {}, success: Schema.Void, run: () => emails.set("eve", "taken") }),
  crash: ServerFunction.make("web crash", {
    payload: {},
    success: Schema.Void,
    run: () => Effect.flatMap(anyText, (found) => Effect.die(new Error(found)))
  })
}
