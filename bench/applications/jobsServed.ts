/** What each of the two servers of `jobs.ts` offers. */
export { engineCounts } from "../support/engineCounts.ts"
export { mails } from "./jobsWeft.ts"
