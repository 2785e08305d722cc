/** One entry of a map on the dashboard. The panel keeps the draft of its editor, whatever happens to the entry. */
import { useState } from "preact/hooks"
import { hasMask, isMask } from "@weft/domain/core/values/Secrets"
import type { Entry, Section } from "../src/protocol/operators/AdminResponses.ts"
import type { Draft } from "./draft.ts"
import { type Address, dateIn, Editor } from "./Editor.tsx"
import { isRecord, quoted, text } from "./format.ts"
import { Action, Alert, Empty, Facts, Panel, unchanged } from "./parts.tsx"
import { useLeaveQuestion } from "./route.ts"
import { SecretsButton, useValues } from "./secrets.tsx"

const Shown = ({ entry }: { readonly entry: Entry }) => {
  const fields =
    isRecord(entry.value) && !isMask(entry.value) ? Object.entries(entry.value) : [["value", entry.value] as const]
  return (
    <>
      <Facts
        facts={Object.fromEntries(fields.map(([name, field]) => [name, dateIn(entry, name, field) ?? text(field)]))}
      />
      <Alert tone="plain">{entry.readOnly}.</Alert>
    </>
  )
}

/** Returns the entry as the last poll has found it, unless a save has returned a later version. */
const useEntry = (address: Address) => {
  const result = useValues(address, (admin, question) => admin["Admin.entry"](question))
  const [saved, setSaved] = useState<{ readonly entry: Entry; readonly isRevealed: boolean }>()
  const isLater = saved?.isRevealed === result.isRevealed && saved.entry.version > (result.value?.version ?? Infinity)
  const onSaved = (entry: Entry, isRevealed: boolean) => setSaved({ entry, isRevealed })
  return { ...result, entry: isLater ? saved.entry : result.value, onSaved }
}

export const EntryPanel = ({
  back,
  section,
  ...address
}: Address & { readonly section: Section; readonly back: string }) => {
  const { entry, isHiding, isRevealed, onSaved, problem, toggle } = useEntry(address)
  const [typed, setDraft] = useState<Draft>()
  useLeaveQuestion(typed && "Your changes to this entry are not saved. Discard them?")
  // The same version comes again when its secrets are shown or hidden.
  const base = typed === undefined || typed.base.version === entry?.version ? entry : typed.base
  const hasSecrets = isRevealed || isHiding || hasMask(entry) || (base?.mayHaveSecrets === true && !base.readOnly)
  const name = (base && text(base.key)) || address.id.replace(/^"(.+)"$/s, "$1")
  return (
    <Panel title={`${address.collection}: ${name}`} back={back}>
      {hasSecrets && (
        <SecretsButton isRevealed={isRevealed} toggle={toggle}>
          Redacted fields are {isRevealed ? "shown" : "hidden"}.
        </SecretsButton>
      )}
      <Alert>{problem}</Alert>
      {base === undefined ? (
        problem === undefined && <Empty>Loading…</Empty>
      ) : base === null ? (
        <Empty>There is no such entry.</Empty>
      ) : base.readOnly === undefined ? (
        <Editor
          {...{ address, entry, isRevealed, onSaved, setDraft }}
          draft={{ fields: new Map(), ...typed, base }}
          isDirty={typed !== undefined}
        />
      ) : (
        <Shown entry={base} />
      )}
      {/* An entry that can't be read has no version, and can be removed all the same. */}
      {section.actions.includes("remove") && entry !== null && (base ?? problem) !== undefined && (
        <p class="buttons last">
          <Action
            class="danger"
            confirm={`Remove the entry ${quoted(name)} of ${address.collection} permanently?`}
            target={[address, base?.version]}
            run={(admin) =>
              admin["Admin.change"]({ ...address, section: section.name, action: "remove", version: base?.version })
            }
            done={(wasThere) => {
              setDraft(undefined)
              return wasThere ? "Removed." : unchanged("It was already gone.")
            }}
          >
            Remove entry
          </Action>
        </p>
      )}
    </Panel>
  )
}
