/** Queries a file directly with DuckDB, as a notebook would. */
import { DuckDBInstance } from "@duckdb/node-api"

export const inDuckDb = async (file: string, sql: string) => {
  const instance = await DuckDBInstance.create(file)
  const connection = await instance.connect()
  const rows = (await connection.runAndReadAll(sql)).getRowObjectsJson()
  connection.closeSync()
  instance.closeSync()
  return rows
}

export const tablesIn = async (file: string) => {
  const tables: Record<string, unknown> = {}
  for (const { name } of await inDuckDb(file, "SHOW TABLES"))
    tables[name as string] = await inDuckDb(file, `FROM "${name as string}"`)
  return tables
}
