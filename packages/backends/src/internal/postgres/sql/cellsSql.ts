/**
 * The SQL that finds and updates the row of a key in the table `cells`, at a cost that does not grow with the number of
 * its changes.
 *
 * While another application keeps a snapshot open, PostgreSQL keeps each replaced row. For a hot key such as a counter,
 * a lookup would scan all these dead rows, and so would the uniqueness check of the primary key. So the primary key
 * ends with a *generation*: the version of some recent write. A lookup begins at the highest generation, and stops at
 * the first row that it can see.
 *
 * So it is the lock of the store, and not the primary key, that keeps a key from having two rows.
 */

/** A query for some columns of the cell of a key, in the store `head`. */
export const findCell = (schema: string, columns: string, key: string): string =>
  `(select ${columns} from ${schema}.cells where store = head.id and key = ${key} order by generation desc limit 1)`

/** The number of the page that has the row `t`. */
const currentPage = "substr(tidsend(t.ctid), 1, 4)"

/**
 * The `SET` list that updates the row `t`. Each generation costs an entry in the index. So a row begins a new
 * generation only after an update has moved it to another page. A hot row moves only while PostgreSQL can't prune its
 * old versions.
 */
export const replaceCell = (version: string, value: string): string => `version = ${version}, value = ${value},
      last_page = ${currentPage}, generation = case when t.last_page <> ${currentPage} then ${version} else t.generation end`
