/** What the customer owes, and the invoices with their buttons. */
import { useAtom, useAtomSet, useAtomValue } from "@effect/atom-react"
import * as Option from "effect/Option"
import * as AsyncResult from "effect/reactivity/AsyncResult"
import { useState } from "react"
import { dollars } from "../src/model.ts"
import { client, pay } from "./client.ts"
import { Button, Confirm } from "./Confirm.tsx"

const isRemoved = (result: AsyncResult.AsyncResult<unknown, { _tag: string }>) =>
  Option.exists(AsyncResult.error(result), ({ _tag }) => _tag === "NoSuchCustomer")

export const Account = () =>
  AsyncResult.match(useAtomValue(client.query("account", {})), {
    onInitial: () => <h1>Loading…</h1>,
    onFailure: (failure) => (
      <p role="alert">{isRemoved(failure) ? "This account no longer exists." : "We can't show your account now."}</p>
    ),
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

/** A button that is disabled or removed loses the focus. So this one only looks disabled, and stays once it was used. */
const LoadMore = ({ hasMore, isLoading, onLoad }: { hasMore: boolean; isLoading: boolean; onLoad: () => void }) => {
  const [wasUsed, setUsed] = useState(false)
  const isDisabled = isLoading || !hasMore
  const load = () => {
    setUsed(true)
    onLoad()
  }
  return (
    (hasMore || wasUsed) && (
      <button aria-disabled={isDisabled} onClick={isDisabled ? undefined : load}>
        {hasMore || isLoading ? "Load more" : "No more invoices"}
      </button>
    )
  )
}

const focusRow = (id: number) => document.getElementById(`invoice-${id}`)?.focus({ preventScroll: true })

export const Invoices = () => {
  const [list, loadMore] = useAtom(client.pages("myInvoices", {}))
  const [pending, startPayment] = [useAtomValue(pay.pending), useAtomSet(pay)]
  // A copy, so that the question stays the same while the list changes.
  const [asked, ask] = useState<{ id: number; cents: number }>()
  const { entries, hasMore } = AsyncResult.getOrElse(list, () => ({ entries: [], hasMore: false }))
  const statusOf = ({ cents, declines, id, status }: (typeof entries)[number]) => {
    const call = pending.find(({ payload }) => payload.id === id)
    if (call !== undefined) return <em>{call.isSent ? "Sending…" : "Not sent yet"}</em>
    if (status !== "open") return status
    return (
      <>
        <Button onPress={() => ask({ id, cents })}>Pay</Button>
        {declines > 0 && <small role="alert">Your card was declined{declines > 1 && ` ${declines} times`}.</small>}
      </>
    )
  }
  if (isRemoved(list)) return null
  return (
    <>
      <PaymentError />
      {AsyncResult.isFailure(list) && <p role="alert">We can't update your invoices now.</p>}
      {AsyncResult.isSuccess(list) && entries.length === 0 && !hasMore && <p>You have no invoices.</p>}
      <table aria-busy={list.waiting}>
        <tbody>
          {entries.map((row) => (
            <tr key={row.id} id={`invoice-${row.id}`} tabIndex={-1}>
              <th scope="row">Invoice {row.id}</th>
              <td>{dollars(row.cents)}</td>
              <td>{statusOf(row)}</td>
            </tr>
          ))}
        </tbody>
      </table>
      <LoadMore hasMore={hasMore} isLoading={list.waiting} onLoad={loadMore} />
      {asked && (
        <Confirm
          action={`Pay ${dollars(asked.cents)}`}
          onConfirm={() => {
            // The row's button is about to go.
            focusRow(asked.id)
            startPayment(asked)
          }}
          onClose={() => {
            // The button may have gone during the question, after a payment in another tab.
            if (!document.activeElement?.closest("tr")) focusRow(asked.id)
            ask(undefined)
          }}
        >
          Charge {dollars(asked.cents)} to your card for invoice {asked.id}?
        </Confirm>
      )}
    </>
  )
}
