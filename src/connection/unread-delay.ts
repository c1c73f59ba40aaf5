/** Adds up the time for which a client's own unread replies have held back its requests. */
export class UnreadDelay {
  #pastMs = 0;
  #sinceMs: number | undefined;

  follow(isHeldBack: boolean, nowMs: number): void {
    this.#pastMs = this.measureMs(nowMs);
    this.#sinceMs = isHeldBack ? nowMs : undefined;
  }

  measureMs(nowMs: number): number {
    return this.#pastMs + nowMs - (this.#sinceMs ?? nowMs);
  }
}
