/**
 * Gives `JsonCodec.ts` an exact JSON form of `DateTime.Zoned`.
 *
 * Effect writes a zoned time with an offset in whole minutes. Some zones had seconds in theirs, the last one until
 * 1972, so such a time would come back as another instant. This module writes such a time in UTC, with its zone.
 */
import * as DateTime from "effect/DateTime"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import * as SchemaGetter from "effect/SchemaGetter"
import type * as SchemaTransformation from "effect/SchemaTransformation"

const minuteMillis = 60_000

const format = (time: DateTime.Zoned): string =>
  DateTime.zonedOffset(time) % minuteMillis === 0
    ? DateTime.formatIsoZoned(time)
    : `${DateTime.formatIso(time)}[${DateTime.zoneToString(time.zone)}]`

/**
 * Returns the annotation `toCodecJson` for a `Schema.DateTimeZoned`. The parser comes from that Schema. An import would
 * add the parser to the bundle of every browser client, even one without zoned times.
 */
export const zonedJson =
  ({ annotations }: SchemaAST.AST) =>
  () => {
    // Effect's own annotation, which converts from strings.
    const linkOf = annotations!["toCodecJson"] as () => {
      transformation: SchemaTransformation.Transformation<DateTime.Zoned, string>
    }
    const { decode } = linkOf().transformation
    return Schema.link<DateTime.Zoned>()(Schema.String, { decode, encode: SchemaGetter.transform(format) })
  }
