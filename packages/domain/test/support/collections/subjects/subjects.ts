/** All collections that the tests compare with a plain JavaScript model, by random operations on both. */
import { bytesSubject } from "./bytesSubject.ts"
import { docSubject } from "./docSubject.ts"
import { jobsSubject } from "./jobsSubject.ts"
import { listSubject } from "./listSubject.ts"
import { indexedSubject, mapSubject, totalsSubject } from "./mapSubject.ts"
import { queueSubject } from "./queueSubject.ts"
import { counterSubject, refSubject, setSubject } from "./smallSubjects.ts"
import type { Subject } from "./Subject.ts"
import { topicSubject } from "./topicSubject.ts"

/** Each has a collection, its model, and the operations that can run on both. */
export const subjects: ReadonlyArray<Subject<any, any>> = [
  refSubject,
  counterSubject,
  mapSubject("numbers"),
  mapSubject("structs"),
  indexedSubject,
  totalsSubject,
  setSubject,
  listSubject,
  docSubject,
  bytesSubject,
  queueSubject("unbounded", {}),
  queueSubject("suspending", { capacity: 5 }),
  queueSubject("dropping", { capacity: 5, strategy: "dropping" }),
  queueSubject("sliding", { capacity: 20, strategy: "sliding" }),
  queueSubject("lowest first", { first: "lowest" }),
  queueSubject("highest first", { first: "highest", capacity: 20 }),
  topicSubject,
  jobsSubject
]
