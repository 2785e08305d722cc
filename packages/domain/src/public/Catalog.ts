/**
 * Lists the collections that a store contains, and opens them without the application that created them. The CLI, the
 * dashboard and exports use it.
 *
 * The store keeps a description of each collection's Schemas, but no code. So values have their encoded form: a number
 * where the application's Schema gives a `DateTime`, a plain object for a class.
 */
export { type Entry, get, type Handle, list, names, StoredChecks, type Unreadable } from "../admin/Catalog.ts"
