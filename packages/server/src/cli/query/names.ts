/** Gives maps and fields their names in SQL. Pure. */

export const quoted = (name: string): string => `"${name.replaceAll('"', '""')}"`

/** Quotes a name only if it has special characters. */
export const written = (name: string): string => (/^[a-z_]\w*$/i.test(name) ? name : quoted(name))

/** DuckDB ignores the case of ASCII letters in names, also within quotes. */
export const foldCase = (name: string): string => name.replace(/[A-Z]/g, (letter) => letter.toLowerCase())

/** Prefixes `name` with `_` until it differs from all of `taken`. */
export const freeName = (name: string, taken: ReadonlyArray<string>): string =>
  taken.some((other) => foldCase(other) === foldCase(name)) ? freeName(`_${name}`, taken) : name

/**
 * Returns a name for each of the given ones, in their order. Names that differ only in case all get a number: `Id_1`, `id_2`.
 * If one of them kept its name, a query for the other one would silently read it.
 */
export const distinctNames = (given: ReadonlyArray<string>): ReadonlyArray<string> => {
  const names = given.map((name) => name.toWellFormed().replaceAll("\0", "_") || "_")
  const twins = Map.groupBy(names.keys(), (i) => foldCase(names[i]!))
  for (const indexes of twins.values()) {
    if (indexes.length > 1) indexes.forEach((i, n) => (names[i] = freeName(`${names[i]}_${n + 1}`, names)))
  }
  return names
}
