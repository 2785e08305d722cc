/** The dead letters of a queue, a tuple space or a topic, the search among them, and the buttons for all that were found. */
import type { LetterSearch, RowAction, Section } from "../src/protocol/operators/AdminResponses.ts"
import { BulkAction } from "./Bulk.tsx"
import { some, timeZone } from "./format.ts"
import type { Tab } from "./parts.tsx"
import type { Params } from "./route.ts"
import { RowTable } from "./RowPanel.tsx"
import { Matches, SearchedTabs, termsInWords, useSearch } from "./Search.tsx"
import { useValues, Values } from "./secrets.tsx"

const verbs = { retry: ["Retry", "Requeued", "now"], remove: ["Remove", "Removed", "permanently"] } as const

interface ButtonProps {
  readonly action: RowAction
  readonly selection: {
    readonly collection: string
    readonly search: LetterSearch
    readonly timeZone: string
    readonly reveal: boolean
  }
  readonly disabled: boolean
}

const ChangeAll = ({ action, disabled, selection }: ButtonProps) => {
  const [[verb, past, when], terms] = [verbs[action], termsInWords(selection.search)]
  const title = (n: number) =>
    `${verb} ${some(n, "dead letter")} of ${selection.collection}${terms.length === 0 ? "" : ` (${terms.join(", ")})`}`
  return (
    <BulkAction
      class={action === "retry" ? "primary" : "danger"}
      target={selection}
      disabled={disabled}
      count={(admin) => admin["Admin.countLetters"](selection)}
      title={title}
      confirm={(n) => `${title(n)} ${when}?`}
      run={(bulk) => (admin) => admin["Admin.changeLetters"]({ ...selection, ...bulk, action })}
      done={(n, counted) =>
        `${past} ${some(n, "dead letter")}.${n < counted ? " The others have gone meanwhile." : ""}`
      }
      ifNone="Those dead letters have gone meanwhile, or can't be read."
    >
      {verb} all
    </BulkAction>
  )
}

interface Props {
  readonly collection: string
  readonly section: Section
  readonly isOfTopic: boolean
  readonly tabs: ReadonlyArray<Tab>
  readonly here: Params
}

export const DeadLetters = ({ collection, here, isOfTopic, section, tabs }: Props) => {
  const hints = { value: "Value, or field=value", error: "Error", ...(isOfTopic && { subscription: "Subscription" }) }
  const search = useSearch<keyof LetterSearch>("data", here, hints)
  const page = { collection, section: section.name, cursor: here.cursor, letterSearch: search.terms, timeZone }
  // A search may have to read every letter.
  const result = useValues(
    page,
    (admin, asked) => admin["Admin.rows"](asked),
    search.isActive ? "10 minutes" : undefined
  )
  const selection = { collection, search: search.terms, timeZone, reveal: result.isRevealed }
  const whole = `${section.hasMore === true ? "at least " : ""}${some(section.count ?? 0, "dead letter")}`
  return (
    <>
      <SearchedTabs tabs={tabs} search={search} found={result.value?.found} />
      {(search.isActive || !search.isSubmitted || section.count !== 0) && search.form}
      <Values result={result} needsSecrets={result.value?.needsSecrets}>
        {({ found, next, rows }) => (
          <>
            {rows.length > 0 && (
              <Matches search={search} found={found} noun="dead letter" whole={whole}>
                {section.actions.map((action) => (
                  <ChangeAll key={action} action={action} selection={selection} disabled={!search.isSubmitted} />
                ))}
              </Matches>
            )}
            <RowTable
              {...{ collection, here, next, rows, section }}
              empty={search.isActive ? "No dead letter matches. Search is case-sensitive." : "No dead letters."}
            />
          </>
        )}
      </Values>
    </>
  )
}
