/**
 * Takes locks on a Fencepost server, through the application's Jedis client. Begin with {@link
 * fencepost.Locks}.
 *
 * <p>The source cites rules by their numbers in the manual's "The contract of a lock client", which
 * has their reasons.
 */
package fencepost;
