import { ChurnMap } from '../../base/churn-map.ts';
import type { PendingRequest } from './request.ts';

/** Successive requests for one name that use the same connection. */
export interface Place {
  readonly name: string;
  /** A lane, the releases that may need a second command, or a request that shares with none. */
  readonly channel: object;
  readonly held: PendingRequest[];
  count: number;
  next: Place | undefined;
}

/**
 * Keeps the requests for one name in the order in which they were made. A connection does that for
 * its own commands, so a request is held back only while an earlier one uses another connection.
 */
export class Order {
  readonly #lines = new ChurnMap<string, { first: Place; last: Place }>();
  readonly #start: (request: PendingRequest) => void;

  /** @param start called for a request that was held back, when it is its turn */
  constructor(start: (request: PendingRequest) => void) {
    this.#start = start;
  }

  /** Returns whether the request may start now. */
  enter(request: PendingRequest, lane: object): boolean {
    const { names, owner } = request.options;
    if (names === undefined) return true;
    const ownPlaces =
      owner === undefined
        ? []
        : names.map((name) => this.#join(request, `${owner} ${name}`, request));
    // If one name holds it back, a later request for another name must not pass it.
    const isHeld =
      request.heldCount > 0 || (names.length > 1 && names.some((name) => this.#holds(name, lane)));
    const places = names.map((name) => this.#join(request, name, isHeld ? request : lane));
    request.places = owner === undefined ? places : [...places, ...ownPlaces];
    return request.heldCount === 0;
  }

  /** Returns the lane of the last request for a name, unless that one has its place to itself. */
  findChannel(name: string): object | undefined {
    return this.#lines.get(name)?.last.channel;
  }

  /** Lets later requests start, whatever becomes of this one. */
  leave(request: PendingRequest): void {
    const { places } = request;
    request.places = undefined;
    for (const place of places ?? []) {
      place.count -= 1;
      if (place.count === 0) this.#advance(place.name);
    }
  }

  #holds(name: string, lane: object): boolean {
    const line = this.#lines.get(name);
    return line !== undefined && (line.first !== line.last || line.last.channel !== lane);
  }

  #join(request: PendingRequest, name: string, channel: object): Place {
    const line = this.#lines.get(name);
    const place: Place =
      line?.last.channel === channel
        ? line.last
        : { name, channel, held: [], count: 0, next: undefined };
    place.count += 1;
    if (line === undefined) this.#lines.set(name, { first: place, last: place });
    else if (place !== line.first) {
      if (place !== line.last) line.last.next = place;
      line.last = place;
      place.held.push(request);
      request.heldCount += 1;
    }
    return place;
  }

  #advance(name: string): void {
    const line = this.#lines.get(name);
    if (line === undefined || line.first.count > 0) return;
    let { next } = line.first;
    while (next?.count === 0) next = next.next;
    if (next === undefined) return void this.#lines.delete(name);
    line.first = next;
    for (const request of next.held.splice(0)) {
      request.heldCount -= 1;
      if (request.heldCount === 0 && !request.isSettled) this.#start(request);
    }
  }
}
