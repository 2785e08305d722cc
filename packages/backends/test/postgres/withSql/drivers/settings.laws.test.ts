/**
 * The drivers of `PostgresTx` refuse the `query_timeout` setting of `pg`, with which a client could commit rows without
 * their jobs.
 */
import { PrismaPg } from "@prisma/adapter-pg"
import { drizzle } from "drizzle-orm/node-postgres"
import { defaults, Pool } from "pg"
import { expect, it, onTestFinished } from "vitest"
import * as PostgresTx from "../../../../src/PostgresTx.ts"
import { onPostgres } from "../../../services/onPostgres.ts"
import { makePrismaClient } from "./prismaClient.ts"

const drivers = [
  (settings: object) => PostgresTx.drizzle(drizzle(new Pool(settings))),
  (settings: object) => PostgresTx.prisma(makePrismaClient(new PrismaPg(settings))),
  (settings: object) => PostgresTx.prisma(makePrismaClient(new PrismaPg(new Pool(settings))))
]

onPostgres("query_timeout", ({ url }) => {
  it("is refused as an option and in the URL", () => {
    for (const driverOf of drivers) {
      expect(() => driverOf({ query_timeout: 3000 })).toThrow("query_timeout")
      expect(() => driverOf({ connectionString: `${url()}?query_timeout=3000` })).toThrow("query_timeout")
      driverOf({ connectionString: url(), query_timeout: 0, statement_timeout: 3000 })
    }
  })

  it("is refused as a default of pg, before Drizzle runs the body", async () => {
    const [pool, before] = [new Pool({ connectionString: url() }), defaults.query_timeout]
    onTestFinished(() => {
      defaults.query_timeout = before
      return pool.end()
    })
    defaults.query_timeout = 600_000
    await expect(PostgresTx.drizzle(drizzle(pool)).transaction(async () => {})).rejects.toThrow("query_timeout")
  })
})
