/** Lists the *revivers* with which `restoreSchema.ts` rebuilds a stored Schema. */
import * as R from "effect/SchemaRepresentation"

/**
 * Effect's functions that rebuild its own types and checks from their ids. A search of the module for them would make
 * a bundle keep the whole module, with its reader of JSON Schema. So this list names them, and a test keeps it complete.
 */
// oxfmt-ignore
export const revivers: ReadonlyArray<R.AnyReviver> = [
  R.isTrimmedReviver, R.isPatternReviver, R.isStringFiniteReviver, R.isStringBigIntReviver, R.isStringSymbolReviver,
  R.isUUIDReviver, R.isGUIDReviver, R.isULIDReviver, R.isAsciiReviver, R.isBase64Reviver, R.isBase64UrlReviver,
  R.isStartingWithReviver, R.isEndingWithReviver, R.isIncludingReviver, R.isUppercasedReviver, R.isLowercasedReviver,
  R.isCapitalizedReviver, R.isUncapitalizedReviver, R.isFiniteReviver, R.isGreaterThanReviver,
  R.isGreaterThanOrEqualToReviver, R.isLessThanReviver, R.isLessThanOrEqualToReviver, R.isBetweenReviver,
  R.isMultipleOfReviver, R.isIntReviver, R.isMinLengthReviver, R.isMaxLengthReviver, R.isBetweenLengthReviver,
  R.isMinCodePointsReviver, R.isMaxCodePointsReviver, R.isBetweenCodePointsReviver, R.isMinSizeReviver,
  R.isMaxSizeReviver, R.isBetweenSizeReviver, R.isMinPropertiesReviver, R.isMaxPropertiesReviver,
  R.isBetweenPropertiesReviver, R.isPropertyNamesReviver, R.isUniqueReviver, R.isUniqueKeyReviver, R.OptionReviver,
  R.ResultReviver, R.RedactedReviver, R.CauseReasonReviver, R.CauseReviver, R.ErrorInstanceReviver, R.ExitReviver,
  R.ReadonlyMapReviver, R.GraphReviver, R.HashMapReviver, R.ReadonlySetReviver, R.HashSetReviver, R.ChunkReviver,
  R.RegExpReviver, R.URLReviver, R.DateReviver, R.DurationReviver, R.ByteSizeReviver, R.BigDecimalReviver,
  R.SemVerReviver, R.SemVerRangeReviver, R.RationalReviver, R.FileReviver, R.FormDataReviver, R.URLSearchParamsReviver,
  R.Uint8ArrayReviver, R.DateTimeUtcReviver, R.TimeZoneOffsetReviver, R.TimeZoneNamedReviver, R.TimeZoneReviver,
  R.DateTimeZonedReviver, R.isGreaterThanDateReviver, R.isGreaterThanOrEqualToDateReviver, R.isLessThanDateReviver,
  R.isLessThanOrEqualToDateReviver, R.isBetweenDateReviver, R.isGreaterThanBigIntReviver,
  R.isGreaterThanOrEqualToBigIntReviver, R.isLessThanBigIntReviver, R.isLessThanOrEqualToBigIntReviver,
  R.isBetweenBigIntReviver, R.JsonReviver, R.MutableJsonReviver
]
