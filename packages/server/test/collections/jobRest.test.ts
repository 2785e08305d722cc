/** The worker of a typed client rests, and its session closes. In simulated time. */
import { Clock, Effect, Schema } from "effect"
import { expect, it } from "vitest"
import { DJobs, Lock } from "@weft/domain"
import { InspectProcesses } from "@weft/domain/internal"
import * as Collections from "../../src/Collections.ts"
import { forEver, onSite } from "../support/simulatedSite.ts"
