/** Transactions by hand, with the package `pg`. */
import { DatabaseError, Pool } from "pg"
import { postgresUrl } from "./postgresUrl.ts"

type Row = Readonly<Record<string, unknown>>

export type Isolation = "SERIALIZABLE" | "READ COMMITTED"

type Sql = (text: string, ...values: ReadonlyArray<unknown>) => Promise<ReadonlyArray<Row>>

/** PostgreSQL's codes for a serialization failure, a deadlock and a duplicate key. */
const retried = new Set(["40001", "40P01", "23505"])

/** `transact` prepares its statements, and retries until it commits. It rolls back if its body returns false. */
export const sqlPool = (port: number, connections: number, isolation: Isolation) => {
  const pool = new Pool({ connectionString: postgresUrl(port), max: connections })
  const names = new Map<string, string>()
  let attempts = 0
  const transact = async (body: (sql: Sql) => Promise<boolean>): Promise<boolean> => {
    const client = await pool.connect()
    const sql: Sql = async (text, ...values) => {
      if (!names.has(text)) names.set(text, `s${names.size}`)
      return (await client.query<Row>({ name: names.get(text)!, text, values: [...values] })).rows
    }
    while (true) {
      try {
        attempts++
        await sql(`begin isolation level ${isolation}`)
        const isDone = await body(sql)
        await sql(isDone ? "commit" : "rollback")
        client.release()
        return isDone
      } catch (error) {
        if (!(error instanceof DatabaseError && retried.has(error.code ?? ""))) throw error
        await sql("rollback")
      }
    }
  }
  return { pool, transact, counts: () => ({ attempts }) }
}
