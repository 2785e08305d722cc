/**
 * Predicts whether the signals and children of one workflow are *prompt*, from what this process has seen. A run stays
 * in memory for a prompt one, which saves a suspension, a wake-up and a replay. A stay in vain costs a watch of the
 * inbox, and shows the execution as running. So a workflow whose waits are all long never stays. Pure.
 */

/** A wait is prompt if it lasts at most this many milliseconds. */
export const promptMillis = 1_000

/**
 * After a prompt wait, this many stays may be in vain. A stay costs much less than a suspension, so it pays even for a
 * workflow that also has long waits.
 */
const maxVainStays = 8

export class PromptWaits {
  private staysLeft = 0

  get areExpected(): boolean {
    return this.staysLeft > 0
  }

  notePrompt(): void {
    this.staysLeft = maxVainStays
  }

  noteVainStay(): void {
    this.staysLeft--
  }
}
