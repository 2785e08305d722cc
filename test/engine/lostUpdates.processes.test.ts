/** Real processes lose no update on PostgreSQL and Redis. */
import { it } from "@effect/vitest"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { check } from "./lostUpdates.ts"

const title = "three processes lose no update"

onPostgres("on PostgreSQL", ({ address }) => it.live(title, () => check(address())))
onRedis("on Redis", ({ address }) => it.live(title, () => check(address())))
