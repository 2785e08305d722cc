/** Whether tests run at full size (`WEFT_SCALE=full`), which takes hours. Otherwise each runs its short form. */
export const isFullScale: boolean = process.env["WEFT_SCALE"] === "full"
