/** What the customer owes, and the invoices with their buttons. */
import { useAtom, useAtomSet, useAtomValue } from "@effect/atom-react"
import * as Option from "effect/Option"
import * as AsyncResult from "effect/reactivity/AsyncResult"
import { useState } from "react"
import { dollars } from "../src/model.ts"
import { client, pay } from "./client.ts"
import { Button, Confirm } from "./Confirm.tsx"

export const Account = () =>
  AsyncResult.match(useAtomValue(client.query("account", {})), {
    onInitial: () => <h1>Loading…</h1>,
    onFailure: () => <p role="alert">We can't show your account now.</p>,
    onSuccess: ({ value, waiting }) => <h1 aria-busy={waiting}>{`${value.name}, you owe ${dollars(value.owed)}`}</h1>
  })

const PaymentError = () => {
  const payment = useAtomValue(pay)
  if (!AsyncResult.isFailure(payment)) return null
  const error = Option.getOrUndefined(AsyncResult.error(payment))
  return (
    <p role="alert">
      {error?._tag === "NotOpen"
        ? `Invoice ${error.id} has changed, so we have not charged it.`
        : "We could not confirm your payment. If the invoice is still open, pay it again."}
    </p>
  )
}

export const Invoices = () => {
  const [list, loadMore] = useAtom(client.pages("myInvoices", {}))
  const [pending, startPayment] = [useAtomValue(pay.pending), useAtomSet(pay)]
  // A copy, so that the question stays the same while the list changes.
  const [asked, ask] = useState<{ id: number; cents: number }>()
  const { entries, hasMore } = AsyncResult.getOrElse(list, () => ({ entries: [], hasMore: false }))
  const statusOf = ({ cents, id, status, wasDeclined }: (typeof entries)[number]) => {
    const call = pending.find(({ payload }) => payload.id === id)
    if (call !== undefined) return <em>{call.isSent ? "Sending…" : "Not sent yet"}</em>
    if (status !== "open") return status
    return (
      <>
        <Button onPress={() => ask({ id, cents })}>Pay</Button>
        {wasDeclined && <small role="alert">Your card was declined.</small>}
      </>
    )
  }
  return (
    <>
      <PaymentError />
      {AsyncResult.isFailure(list) && <p role="alert">We can't update your invoices now.</p>}
      <table aria-busy={list.waiting}>
        <tbody>
          {entries.map((row) => (
            <tr key={row.id}>
              <th>Invoice {row.id}</th>
              <td>{dollars(row.cents)}</td>
              <td>{statusOf(row)}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {hasMore && (
        <button disabled={list.waiting} onClick={() => loadMore()}>
          Load more
        </button>
      )}
      {asked && (
        <Confirm
          action={`Pay ${dollars(asked.cents)}`}
          onConfirm={() => startPayment(asked)}
          onClose={() => ask(undefined)}
        >
          Charge {dollars(asked.cents)} to your card for invoice {asked.id}?
        </Confirm>
      )}
    </>
  )
}
