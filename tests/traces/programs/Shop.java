import java.io.IOException;
import java.net.ConnectException;
import java.util.concurrent.CompletableFuture;

/** Fails in the way that its argument names. */
public class Shop {
  static void layer(int depth) {
    if (depth == 0)
      throw new IllegalStateException("no charge", new ConnectException("Connection refused"));
    layer(depth - 1);
  }

  public static void main(String[] args) throws Exception {
    switch (args[0]) {
      case "deep" -> layer(160);
      case "future" -> CompletableFuture.runAsync(() -> layer(1)).get();
      case "suppressed" -> {
        try (AutoCloseable file = () -> layer(0)) {
          throw new IOException("No space left on device");
        }
      }
      case "circular" -> {
        var inner = new IOException("Broken pipe");
        var outer = new IllegalStateException("no charge", inner);
        inner.initCause(outer);
        throw outer;
      }
      default -> Integer.parseInt("CHF");
    }
  }
}
