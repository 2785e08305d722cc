/** The laws of job queues. They need a `TestClock`. */
import type { Law } from "../collections/concurrentLaws.ts"
import { batchLaws } from "./batchLaws.ts"
import { cancelLaws } from "./cancelLaws.ts"
import { checkpointLaws } from "./checkpointLaws.ts"
import { countLaws } from "./countLaws.ts"
import { deadlineLaws } from "./deadlineLaws.ts"
import { deathLaws } from "./deathLaws.ts"
import { eventLaws } from "./eventLaws.ts"
import { expiredJobLaws } from "./expiredJobLaws.ts"
import { failureLaws } from "./failureLaws.ts"
import { filterLaws } from "./filterLaws.ts"
import { finishedLaws } from "./finishedLaws.ts"
import { flowLaws } from "./flowLaws.ts"
import { groupControlLaws } from "./groupControlLaws.ts"
import { groupLaws } from "./groupLaws.ts"
import { idLaws } from "./idLaws.ts"
import { identityLaws } from "./identityLaws.ts"
import { jobLaws } from "./jobLaws.ts"
import { jobRunLaws } from "./jobRunLaws.ts"
import { nameLaws } from "./nameLaws.ts"
import { optionLaws } from "./optionLaws.ts"
import { pauseLaws } from "./pauseLaws.ts"
import { outputLaws } from "./outputLaws.ts"
import { runEndLaws } from "./runEndLaws.ts"
import { scheduleLaws } from "./scheduleLaws.ts"

export const allJobLaws: ReadonlyArray<Law> = [
  ...batchLaws,
  ...cancelLaws,
  ...checkpointLaws,
  ...countLaws,
  ...deadlineLaws,
  ...deathLaws,
  ...eventLaws,
  ...expiredJobLaws,
  ...failureLaws,
  ...filterLaws,
  ...finishedLaws,
  ...flowLaws,
  ...groupControlLaws,
  ...groupLaws,
  ...idLaws,
  ...identityLaws,
  ...jobLaws,
  ...jobRunLaws,
  ...nameLaws,
  ...optionLaws,
  ...pauseLaws,
  ...outputLaws,
  ...runEndLaws,
  ...scheduleLaws
]
