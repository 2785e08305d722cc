/** SHA-256 of the index's text dump. Equal indexes have equal digests, however they were built. */
import { createHash } from "node:crypto"
import * as Effect from "effect/Effect"
import { dump, fileLine, postingLine } from "./Concordance.ts"
import * as Corpus from "./Corpus.ts"
import type { Texts } from "./Setup.ts"
import { linesOf, wordsOf } from "./Words.ts"

/** 64 hexadecimal digits. */
export const digest = Effect.gen(function* () {
  let hash = createHash("sha256")
  yield* dump(() => {
    hash = createHash("sha256")
    return (piece) => hash.update(piece)
  })
  return hash.digest("hex")
})

/** Sorts as the store sorts keys: by code points. */
const inKeyOrder = (strings: Iterable<string>): ReadonlyArray<string> =>
  Array.from(strings, (text) => Buffer.from(text))
    .sort(Buffer.compare)
    .map(String)

/** Returns the `digest` that the index must have, and its number of words. Reads the files, and uses no store. */
export const recount = Effect.fn("recount")(function* ({ root, starts }: Texts) {
  const hash = createHash("sha256")
  const postings = new Map<string, string>()
  let words = 0
  for (const path of inKeyOrder((yield* Corpus.list(root, starts)).files.map(({ path }) => path))) {
    const { text } = yield* Corpus.read(root, path)
    if (text === undefined) continue
    const { count, lines } = wordsOf(text)
    words += count
    hash.update(fileLine(path, linesOf(text).length, count))
    for (const [word, found] of lines) postings.set(word, (postings.get(word) ?? "") + postingLine(word, path, found))
  }
  for (const word of inKeyOrder(postings.keys())) hash.update(postings.get(word)!)
  return { digest: hash.digest("hex"), words }
})
