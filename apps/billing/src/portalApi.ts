/** What the customers' page and the server share: only names and Schemas. */
import * as Schema from "effect/Schema"
import * as Api from "@weft/server/Api"
import * as Paging from "@weft/server/Paging"
import { Invoice, NoSuchCustomer } from "./model.ts"

export class NotOpen extends Schema.TaggedError<NotOpen>()("NotOpen", { id: Schema.Int }) {}

const Row = Schema.Struct({
  id: Schema.Int,
  cents: Schema.Int,
  status: Invoice.fields.status,
  declines: Schema.Int
})

const Account = Schema.Struct({ name: Schema.String, owed: Schema.Int })
const PayError = Schema.Union([NotOpen, NoSuchCustomer])

export const portalApi = {
  account: Api.query("account", { payload: {}, success: Account, error: NoSuchCustomer }),
  myInvoices: Api.query("myInvoices", { payload: Paging.payload, success: Paging.page(Row), error: NoSuchCustomer }),
  pay: Api.fn("pay", { payload: { id: Schema.Int, cents: Schema.Int }, success: Schema.Void, error: PayError })
}
