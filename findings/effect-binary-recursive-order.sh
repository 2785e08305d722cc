#!/bin/sh
# Effect 4.2: with `SchemaBinary`, the bytes and the fingerprint of a tagged struct that contains itself depend on the
# order in which its fields are declared.
#
# Expected: the order plays no part, as for every other struct, whose fields are sorted by their ids.
# Seen: the nested links of a tagged list keep the declared order. Equal values then have different bytes, and with
# `fingerprint` a program can't read what it wrote before its fields were reordered. Without the tag, all is well.
# Don't compare such bytes across Schemas, and don't reorder the fields of a Schema that uses a fingerprint.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
export PATH="$folder/node/bin:$PATH"
npm install --silent --prefix "$folder" effect@4.2.3
cat > order.mjs <<'PROGRAM'
import { Schema } from "effect"
import { SchemaBinary } from "effect/encoding"

/** A list whose links have their fields declared in the given order. */
const listOf = (names, isTagged) => {
  const next = Schema.NullOr(Schema.suspend(() => Link))
  const fields = Object.fromEntries(names.map((name) => [name, name === "next" ? next : Schema.Int]))
  const Link = isTagged ? Schema.TaggedStruct("Link", fields) : Schema.Struct(fields)
  return Link
}
for (const isTagged of [false, true])
  for (const fingerprint of [false, true]) {
    const link = (a, b, next) => ({ ...(isTagged && { _tag: "Link" }), a, b, next })
    const value = link(1, 2, link(3, 4, null))
    const [one, other] = [["a", "b", "next"], ["b", "a", "next"]].map((names) =>
      SchemaBinary.toCodec(listOf(names, isTagged), { fingerprint })
    )
    const [first, second] = [one, other].map((codec) => Buffer.from(Schema.encodeSync(codec)(value)))
    const read = Schema.decodeUnknownResult(other)(first)
    const seen = read._tag === "Success" ? `reads a=${read.success.next.a} b=${read.success.next.b}` : "fails"
    console.log(`tagged ${isTagged}, fingerprint ${fingerprint}: ${first.equals(second) ? "same" : "other"} bytes, ${seen}`)
  }
PROGRAM
node order.mjs | tee seen
cat > expected <<'SEEN'
tagged false, fingerprint false: same bytes, reads a=3 b=4
tagged false, fingerprint true: same bytes, reads a=3 b=4
tagged true, fingerprint false: other bytes, reads a=3 b=4
tagged true, fingerprint true: other bytes, fails
SEEN
diff expected seen && echo "as recorded"
