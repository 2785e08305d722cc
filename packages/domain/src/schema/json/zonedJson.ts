/**
 * Effect writes a zoned time with an offset in whole minutes. Some zones had seconds in theirs, the last one until 1972,
 * so such a time would come back as another instant. This module writes it in UTC, with its zone.
 */
import * as DateTime from "effect/DateTime"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import * as SchemaTransformation from "effect/SchemaTransformation"

const minuteMillis = 60_000

const format = (time: DateTime.Zoned): string =>
  DateTime.zonedOffset(time) % minuteMillis === 0
    ? DateTime.formatIsoZoned(time)
    : `${DateTime.formatIso(time)}[${DateTime.zoneToString(time.zone)}]`

/** The annotation `toCodecJson` for `Schema.DateTimeZoned`. */
export const zonedJson = () =>
  Schema.link<DateTime.Zoned>()(Schema.String, {
    decode: SchemaTransformation.dateTimeZonedFromString.decode,
    encode: SchemaGetter.transform(format)
  })
