/** The page's connection, and what its calls will probably do. */
import * as Atoms from "@weft/server/Atoms"
import { portalApi } from "../src/portalApi.ts"

export const client = Atoms.make(portalApi, "/portal")

export const logout = client.logout("/logout")

export const pay = client.mutation("pay", {
  optimistic: ({ id }) => ({
    myInvoices: (rows) =>
      rows.map((row) => (row.id === id && row.status === "open" ? { ...row, status: "collecting" } : row))
  })
})
