package fencepost;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Pattern;
import redis.clients.jedis.util.SafeEncoder;

/**
 * A holder of a lock, or the leader of an election.
 *
 * @param owner empty if another library keeps the lock in a hash
 * @param token the fencing token
 */
public record Holder(String owner, long token) {
  private static final Pattern VALUE =
      Pattern.compile(":[\\da-f-]{36}:value\\((.*)\\)\\z", Pattern.DOTALL);

  /** Returns the text that a leader has published. */
  public Optional<String> value() {
    return VALUE.matcher(owner).results().findFirst().map(match -> match.group(1));
  }

  /** Reads the reply to KGET. */
  static List<Holder> readAll(Object reply) {
    if (!(readMap(reply).get("holders") instanceof List<?> holders)) {
      return List.of();
    }
    return holders.stream().map(Holder::readMap).map(Holder::read).toList();
  }

  private static Holder read(Map<String, Object> fields) {
    var owner = fields.get("owner") instanceof byte[] bytes ? SafeEncoder.encode(bytes) : "";
    return new Holder(owner, fields.get("token") instanceof Long token ? token : 0);
  }

  /** Reads Jedis' list of entries in RESP3, and the flat list of RESP2. */
  private static Map<String, Object> readMap(Object reply) {
    var fields = new HashMap<String, Object>();
    if (reply instanceof List<?> list) {
      for (var items = list.iterator(); items.hasNext(); ) {
        var item = items.next();
        if (item instanceof Map.Entry<?, ?> entry) {
          fields.put(SafeEncoder.encode((byte[]) entry.getKey()), entry.getValue());
        } else {
          fields.put(SafeEncoder.encode((byte[]) item), items.next());
        }
      }
    }
    return fields;
  }
}
