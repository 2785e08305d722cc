#!/bin/sh
# Effect 4.2: in JSON, `Schema.catchDecoding` has no effect inside an `Option` or an `Exit`. So it has none in the result
# of an RPC, which travels in an `Exit`.
#
# Expected: a field with a fallback gets that fallback wherever its struct is, as it does inside an array.
# Seen: the JSON codec of these containers first validates their content against the encoded side of its Schema, which
# has no fallback. Without `toCodecJson`, the same `Option` recovers. Put the fallback behind an encoded side that
# accepts the value, such as `Schema.String`.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
export PATH="$folder/node/bin:$PATH"
npm install --silent --prefix "$folder" effect@4.2.3
cat > fallback.mjs <<'PROGRAM'
import { readFileSync } from "node:fs"
import { Effect, Exit, Option, Schema } from "effect"

const Size = Schema.Literals(["S", "M"]).pipe(Schema.catchDecoding(() => Effect.succeedSome("M")))
const Shirt = Schema.Struct({ size: Size })
const Lenient = Schema.Struct({ size: Schema.String.pipe(Schema.decodeTo(Size)) })
const shirt = { size: "XL" }

const show = (name, schema, input) => {
  const exit = Schema.decodeUnknownExit(schema)(input)
  console.log(`${name}: ${Exit.isSuccess(exit) ? JSON.stringify(exit.value).match(/"size":"\w+"/)[0] : "fails"}`)
}

const { Never, toCodecJson } = Schema
console.log("Effect", JSON.parse(readFileSync("node_modules/effect/package.json", "utf8")).version)
show("JSON of an array", toCodecJson(Schema.Array(Shirt)), [shirt])
show("an Option", Schema.Option(Shirt), Option.some(shirt))
show("JSON of an Option", toCodecJson(Schema.Option(Shirt)), { _tag: "Some", value: shirt })
show("JSON of an Exit", toCodecJson(Schema.Exit(Shirt, Never, Never)), { _tag: "Success", value: shirt })
show("JSON of an Option, from any string", toCodecJson(Schema.Option(Lenient)), { _tag: "Some", value: shirt })
PROGRAM
node fallback.mjs | tee seen
cat > expected <<'SEEN'
Effect 4.2.3
JSON of an array: "size":"M"
an Option: "size":"M"
JSON of an Option: fails
JSON of an Exit: fails
JSON of an Option, from any string: "size":"M"
SEEN
diff expected seen && echo "as recorded"
