/** The suites that also run on PostgreSQL, Redis and Raft. */
import type { Suite } from "./operator.ts"
import { actions } from "./suites/actions.ts"
import { bulkActions } from "./suites/bulkActions.ts"
import { counts } from "./suites/counts.ts"
import { deadLetters } from "./suites/deadLetters.ts"
import { editor } from "./suites/editor.ts"
import { figures } from "./suites/figures.ts"
import { forms } from "./suites/forms.ts"
import { mapSearch } from "./suites/mapSearch.ts"
import { rowPanels } from "./suites/rowPanels.ts"
import { search } from "./suites/search.ts"
import { subjects } from "./suites/subjects.ts"
import { subscriptions } from "./suites/subscriptions.ts"
import { tasks } from "./suites/tasks.ts"

export const allSuites: ReadonlyArray<Suite> = [
  actions,
  bulkActions,
  counts,
  deadLetters,
  editor,
  figures,
  forms,
  mapSearch,
  rowPanels,
  search,
  subjects,
  subscriptions,
  tasks
]
