// The work of each listener in Shop.java and Profiles.java.
package shop;

import java.io.IOException;
import java.net.Socket;
import org.springframework.amqp.AmqpRejectAndDontRequeueException;
import org.springframework.amqp.ImmediateAcknowledgeAmqpException;

class Bank {
    // Calls the bank, which the test plays (support/framework_rig.py).
    static void call(String job, long attempt) throws IOException {
        try (var bank = new Socket("127.0.0.1", Integer.parseInt(System.getenv("BANK_PORT")))) {
            bank.getOutputStream().write((System.getenv("WORKER") + " " + job + " " + attempt + "\n").getBytes());
            var answer = new String(bank.getInputStream().readAllBytes());
            switch (answer) {
                case "ok" -> {}
                case "refused" -> throw new AmqpRejectAndDontRequeueException("there is no such account");
                case "obsolete" -> throw new ImmediateAcknowledgeAmqpException("the order was withdrawn");
                default -> throw new IOException("the bank does not answer: " + answer.replace("HALF", "\ud83d"));
            }
        }
    }

    static void work(String job, Long earlier) throws IOException {
        call(job, earlier == null ? 1 : earlier + 1);
    }
}
