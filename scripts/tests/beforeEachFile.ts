/** Runs before each test file. Files share a process, so this resets what an earlier file may have left in it. */
import { newerReads } from "../../packages/domain/src/data/schema/newerValues.ts"

// Once this is set, operations take extra steps. That shifts a simulation, so its seed would not replay alone.
newerReads.isAny = false
