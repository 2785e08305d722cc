/**
 * Finds the row of a key, however often the key has changed.
 *
 * While another application keeps a snapshot open, PostgreSQL keeps each replaced row. A lookup would pass all rows that a
 * counter has had since, and so would the check of the primary key. So the primary key ends with a *generation*: the version
 * of some recent write. A lookup begins at the highest one, and stops at the first row that it can see.
 *
 * So it is the lock of the store, and not the primary key, that keeps a key from having two rows.
 */

/** An update that keeps its generation writes nothing to the index. So only one in so many begins another. */
const updatesPerGeneration = 32

/** A query for some columns of the cell of a key, in the store `head`. */
export const findCell = (schema: string, columns: string, key: string): string =>
  `(select ${columns} from ${schema}.cells where store = head.id and key = ${key} order by generation desc limit 1)`

/** The `SET` list that updates the row `t`. Without the hash, a key that changes at each odd version would never move on. */
export const replaceCell = (version: string, value: string): string => `version = ${version}, value = ${value},
      generation = case when hashint8(${version}) % ${updatesPerGeneration} = 0 then ${version} else t.generation end`
