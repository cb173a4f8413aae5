import com.rabbitmq.perf.Log;
import com.rabbitmq.perf.PerfTest;
import com.rabbitmq.perf.ShutdownService;
import java.util.Scanner;

/**
 * Runs PerfTest with the arguments on each line of standard input, and prints the exit status of each run.
 * The runs share this JVM, so that only the first ones have to wait for its compiler.
 */
public class Runs {
  public static void main(String[] ignored) throws Exception {
    Log.configureLog();
    for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); ) {
      int[] status = {0};
      try (ShutdownService shutdown = new ShutdownService()) {
        PerfTest.main(lines.nextLine().split(" "), new PerfTest.PerfTestOptions()
            .setShutdownService(shutdown).setSystemExiter(code -> status[0] |= code));
      }
      System.out.println("exit status " + status[0]);
    }
    System.exit(0);
  }
}
