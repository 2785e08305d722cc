/**
 * The forms in which the swarm can store a key. Each has 24 keys in ascending order, with neighbours that are easy to
 * confuse.
 */
import { BigDecimal, Schema } from "effect"

const form = <A>(schema: Schema.Codec<A, any>, first: ReadonlyArray<A>, later: (index: number) => A) => ({
  schema: schema as Schema.Codec<any, any>,
  keys: Array.from({ length: 24 }, (_, i): unknown => (i < first.length ? first[i] : later(i)))
})

export const storedKeys = {
  strings: form(
    Schema.Tuple([Schema.String]),
    ["", "\0", "\0\0", "\x01", "a", "a\0", "aa", "a".repeat(900), "\xff", "\uffff"].map((text) => [text] as const),
    (i) => ["\u{10ffff}".repeat(i)] as const
  ),
  floats: form(Schema.Number, [-Infinity, -1.5, -1, 0, 5e-324, 0.1, 1], (i) => (i === 23 ? Infinity : 2 ** (i + 40))),
  bigints: form(Schema.BigInt, [-(10n ** 40n), -256n, -255n, 0n, 255n, 256n], (i) => 256n ** BigInt(i) - 1n),
  bytes: form(
    Schema.Uint8Array,
    [[], [0], [0, 0], [0, 255], [1], [1, 1], [1, 255]].map((bytes) => Uint8Array.from(bytes)),
    (i) => new Uint8Array(i - 6).fill(255)
  ),
  dates: form(
    Schema.Date,
    [-8.64e15, -1, 0, 1].map((millis) => new Date(millis)),
    (i) => new Date(1e12 * i)
  ),
  decimals: form(
    Schema.BigDecimal,
    ["-10", "-1.25", "-1.2", "0", "0.001", "1.5"].map(BigDecimal.fromStringUnsafe),
    (i) => BigDecimal.fromStringUnsafe(`${i}00.5`)
  ),
  arrays: form(
    Schema.Array(Schema.Union([Schema.Null, Schema.Boolean, Schema.Number])),
    [[], [null], [null, null], [false], [true], [true, -1], [-1]],
    (i) => Array.from({ length: i - 6 }, () => 0)
  )
}
