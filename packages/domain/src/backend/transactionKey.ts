/** The key of the running attempt in a fiber's context. Both the transactions and the guards of `interop/` look it up. */
export const transactionKey = "@weft/domain/Tx/Transaction"
